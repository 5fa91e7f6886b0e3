package cli

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/apply"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// fileFlags are the flags of the commands that read files.
type fileFlags struct {
	names       []string
	useEnv      bool
	skipInvalid bool // only apply has this flag
}

func (f *fileFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.useEnv, "env", false, "substitute environment variables for ${NAME}, ${{NAME}} and ${{NAME:=default}}")
	cmd.Flags().StringSliceVarP(&f.names, "file", "f", nil, "file, directory, or - for stdin; may be repeated")
	_ = cmd.MarkFlagFilename("file", "yaml", "yml", "json")
}

// repeat returns the flags that make a suggested command read the same objects, quoted for a shell.
func (f *fileFlags) repeat(part *scopeFlags) string {
	words := each(f.names, func(name string) string { return "-f " + cmdline.ShellQuote(name) })
	if f.useEnv {
		words = append(words, "--env")
	}
	for _, pair := range part.selector {
		words = append(words, "--selector "+cmdline.ShellQuote(pair))
	}
	for _, name := range part.kindNames {
		words = append(words, "--kind "+name)
	}
	if part.TakeOver {
		words = append(words, "--take-over")
	}
	return strings.Join(words, " ")
}

// newReader returns a reader with the plugins and the compiler of this program.
func newReader(env cmdline.Env) apply.Reader {
	plugins := plugin.Set()
	return apply.Reader{
		Files: env.Files(), Compile: compileAlone,
		Decoder: resource.Decoder{Plugins: plugins}, Validator: resource.Validator{Plugins: plugins, Now: env.Now()},
	}
}

func (f *fileFlags) reader(env cmdline.Env) apply.Reader {
	r := newReader(env)
	if r.SkipInvalid = f.skipInvalid; f.useEnv {
		r.Decoder.Env = env.LookupEnv
	}
	return r
}

// readForGroup reads files that are compared with the group, so that checks apply only to changed objects.
func (f *fileFlags) readForGroup(ctx context.Context, a *cmdline.App) (*apply.Source, error) {
	r := f.reader(a.Env)
	r.Stored = sync.OnceValue(func() []*musterv1.StoredResource { return storedDigests(ctx, a) })
	return r.Read(f.names)
}

// reachTimeout bounds the wait for a server before problems in files are reported without it.
const reachTimeout = 3 * time.Second

// storedDigests lists the objects of the group. It returns none if that fails, so that the problems
// in the files are reported instead.
func storedDigests(ctx context.Context, a *cmdline.App) []*musterv1.StoredResource {
	c, err := connect(a)
	if err != nil {
		return nil
	}
	defer c.Close()
	reach, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	if _, err := c.revisionOf(reach); err != nil {
		return nil
	}
	stored, _, err := c.Digests(ctx, 0)
	if err != nil {
		return nil
	}
	return stored
}
