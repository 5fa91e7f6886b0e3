package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/spf13/cobra"
)

func (a *app) convertCommand() *cobra.Command {
	var files []string
	var from, output string
	cmd := &cobra.Command{
		Use:   "convert FILE|DIR|- ...",
		Short: "Convert Kong, Kubernetes or OpenAPI files to muster's format",
		Long: `Convert other gateways' configuration to one file for apply and sync. Supported inputs are
declarative Kong and decK files, Kubernetes manifests and OpenAPI documents; the format is
detected. Pass all files at once if they refer to each other's objects.

Anything that cannot be converted is listed on standard error, with its location and the
reason. If an unconverted plugin restricted access, the route responds with 503 until you
add a replacement.`,
		Example: `  muster convert kong.yaml > muster.yaml
  muster convert manifests/ -o muster.yaml
  muster convert kong.yaml | muster diff -f -`,
		Args: cobra.ArbitraryArgs,
	}
	a.filesFlag(cmd, &files)
	cmd.Flags().StringVar(&from, "from", "", "input format, instead of detecting it: "+strings.Join(convert.Formats(), ", "))
	cmd.Flags().StringVarP(&output, "output", "o", "", "file to write (default: standard output)")
	_ = cmd.MarkFlagFilename("output", "yaml", "yml")
	_ = cmd.RegisterFlagCompletionFunc("from", cobra.FixedCompletions(convert.Formats(), cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		texts, err := a.readTexts(append(files, args...))
		if err != nil {
			return err
		}
		options := convert.Options{From: from, Plugins: plugin.Set()}
		if a.useEnv {
			options.Env = a.env.LookupEnv
		}
		converted, err := convert.Files(texts, options)
		if err != nil {
			return usagef("%v", err)
		}
		unread := []string{resource.CodeSyntax, resource.CodeTooLarge, resource.CodeReference}
		if slices.ContainsFunc(converted.Problems, func(p resource.Problem) bool { return slices.Contains(unread, p.Code) }) {
			a.printProblems(a.env.Stderr, inOrder(converted.Problems))
			return usagef("a file cannot be read; nothing was written")
		}
		data, err := a.lintConverted(converted)
		if err != nil {
			return err
		}
		a.printProblems(a.env.Stderr, inOrder(converted.Problems))
		if len(converted.Resources) == 0 {
			return usagef("%s: nothing to convert", strings.Join(append(files, args...), ", "))
		}
		if output == "" || output == "-" {
			_, err = a.env.Stdout.Write(data)
			return err
		}
		// Certificates' keys and credentials are in it.
		if err := os.WriteFile(a.env.path(output), data, 0o600); err != nil {
			return fmt.Errorf("write the file: %w", err)
		}
		a.say("%s: %s", output, plural(len(converted.Resources), "resource"))
		return nil
	}
	return cmd
}

// readTexts reads files, directories or stdin.
func (a *app) readTexts(args []string) ([]convert.File, error) {
	if len(args) == 0 {
		return nil, usagef("no input: specify files or directories, or - for stdin")
	}
	var texts []convert.File
	for _, arg := range args {
		names, err := a.expand(arg)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			data, err := a.readInput(name)
			if err != nil {
				return nil, err
			}
			if name == "-" {
				name = "stdin"
			}
			texts = append(texts, convert.File{Name: name, Data: data})
		}
	}
	return texts, nil
}

// lintConverted returns the objects as a file that lint accepts: what it would refuse is
// left out, and reported where it came from.
func (a *app) lintConverted(converted *convert.Result) ([]byte, error) {
	for {
		data, err := resource.EncodeFile(converted.Resources)
		if err != nil {
			return nil, err
		}
		problems, err := a.lintText(data)
		if err != nil || len(problems) == 0 {
			return append([]byte("# Written by muster convert.\n"), data...), err
		}
		refused := map[resource.Key]bool{}
		for _, p := range problems {
			place, known := converted.Places[p.Object]
			if !known {
				return nil, &invalidError{problems: problems}
			}
			if !refused[p.Object] {
				refused[p.Object] = true
				if place.Message, place.Hint = "is skipped: "+p.Message, p.Hint; p.Path != "" {
					place.Message = "is skipped: " + p.Path + ": " + p.Message
				}
				if p.Object.Kind == musterv1.Kind_KIND_ROUTE {
					place.Message += "; a broader route may match its requests"
				}
				place.Code = p.Code
				converted.Problems = append(converted.Problems, place)
			}
		}
		converted.Resources = without(converted.Resources, refused)
	}
}

// lintText returns what lint finds in a file.
func (a *app) lintText(data []byte) (resource.Problems, error) {
	set := plugin.Set()
	file, problems := resource.Decoder{Plugins: set}.File("converted", data)
	if file == nil {
		return problems, nil
	}
	src := &source{places: map[resource.Key]resource.Positions{}}
	problems = append(problems, resource.Validator{Plugins: set, Now: a.env.Now()}.File(file)...)
	problems = append(problems, src.add(file)...)
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		return refused, nil
	}
	return src.trial()
}

// without drops objects, and those that refer to them.
func without(rs []*musterv1.Resource, dropped map[resource.Key]bool) []*musterv1.Resource {
	for before := -1; before != len(dropped); {
		before = len(dropped)
		for _, r := range rs {
			for _, ref := range resource.References(r) {
				if dropped[ref.To] {
					dropped[resource.KeyOf(r)] = true
				}
			}
		}
	}
	var kept []*musterv1.Resource
	for _, r := range rs {
		if !dropped[resource.KeyOf(r)] {
			kept = append(kept, r)
		}
	}
	return kept
}
