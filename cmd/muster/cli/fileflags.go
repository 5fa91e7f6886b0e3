package cli

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// fileFlags are the flags of the commands that read files.
type fileFlags struct {
	names       []string
	useEnv      bool
	skipInvalid bool // only apply has this flag
	// promoted, if set, returns the source group of a promotion, whose custom plugins the files may use.
	promoted func() promote.Objects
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
	if part.Owner != "" {
		words = append(words, "--owner "+part.Owner)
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
		Files: env.Files(), Compile: compilerFor(nil, 0),
		Decoder: resource.Decoder{Plugins: plugins}, Validator: resource.Validator{Plugins: plugins, Now: env.Now()},
		GroupPlugins: func(lookup func(resource.Key) *musterv1.Resource) resource.PluginSet { return plugins.InGroup(lookup) },
	}
}

func (f *fileFlags) reader(a *cmdline.App) apply.Reader {
	r := newReader(a.Env)
	r.Decoder.Owner = a.Owner
	if inGroup := r.GroupPlugins; f.promoted != nil {
		r.GroupPlugins = func(lookup func(resource.Key) *musterv1.Resource) resource.PluginSet {
			return inGroup(func(key resource.Key) *musterv1.Resource { return cmp.Or(lookup(key), f.promoted()[key]) })
		}
	}
	r.SkipInvalid = f.skipInvalid
	if f.useEnv {
		r.Decoder.Env = a.Env.LookupEnv
	}
	return r
}

// readForGroup reads files that are compared with the group, so that checks apply only to changed objects.
func (f *fileFlags) readForGroup(ctx context.Context, a *cmdline.App) (*apply.Source, error) {
	r := f.reader(a)
	r.Stored = sync.OnceValue(func() []*musterv1.StoredResource { return storedDigests(ctx, a) })
	r.Lookup = func(keys []resource.Key) ([]*musterv1.Resource, error) {
		c, err := reach(ctx, a)
		if err != nil {
			return nil, err
		}
		defer c.Close()
		return c.lookUp(ctx, keys)
	}
	return r.Read(f.names)
}

// reachTimeout bounds the wait for a server before problems in files are reported without it.
const reachTimeout = 3 * time.Second

// reach is connect for a caller that can do without a server. It fails unless one responds soon.
func reach(ctx context.Context, a *cmdline.App) (*client, error) {
	c, err := connect(a)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	if _, err := c.revisionOf(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// storedDigests lists the objects of the group. It returns none if that fails, so that the problems
// in the files are reported instead.
func storedDigests(ctx context.Context, a *cmdline.App) []*musterv1.StoredResource {
	c, err := reach(ctx, a)
	if err != nil {
		return nil
	}
	defer c.Close()
	stored, _, err := c.Digests(ctx, 0)
	if err != nil {
		return nil
	}
	return stored
}

// scopeFlags select the part of a group that a command sees. parse sets the scope.
type scopeFlags struct {
	apply.Scope
	selector, kindNames []string
}

func (s *scopeFlags) add(a *cmdline.App, cmd *cobra.Command) {
	a.OwnerFlag(cmd, "consider only the objects of this owner; the files' objects get it, and nobody else can change them")
	cmd.Flags().StringSliceVar(&s.selector, "selector", nil, "consider only objects with these labels, such as team=a; the files' objects get them")
	cmd.Flags().StringSliceVar(&s.kindNames, "kind", nil, "consider only these kinds and what is nested in them, such as services,consumers")
	cmd.Flags().BoolVar(&s.TakeOver, "take-over", false, "replace objects of the files that exist without the labels of --selector, or without an owner")
}

func (s *scopeFlags) parse(a *cmdline.App) error {
	var err error
	s.Owner = a.Owner
	if s.Labels, err = cmdline.ParseSelector(s.selector); err != nil {
		return err
	}
	for _, pair := range s.selector {
		if name, value, _ := strings.Cut(pair, "="); s.Labels[name] != value {
			return cmdline.Usagef("--selector has two values for %s, but an object has only one", name)
		}
	}
	if s.TakeOver && len(s.Labels) == 0 && s.Owner == "" {
		return cmdline.Usagef("--take-over needs --selector or --owner")
	}
	for _, name := range s.kindNames {
		kind, err := resource.ParseKind(name)
		if err != nil {
			return cmdline.Usagef("%v", err)
		}
		s.Kinds = append(s.Kinds, kind)
	}
	return nil
}
