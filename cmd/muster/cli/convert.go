package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

func convertCommand(a *cmdline.App) *cobra.Command {
	var files fileFlags
	var from, output, reportFile string
	var strict, overwrite, oldKong bool
	var limit sizeFlag
	cmd := &cobra.Command{
		Use:   "convert FILE|DIR|- ...",
		Short: "Convert Kong, Kubernetes or OpenAPI files to muster's format",
		Long: `Convert other gateways' configuration to one file for apply and sync. Supported inputs are
declarative Kong and decK files, Kubernetes manifests and OpenAPI documents; the format is
detected. Pass all files at once if they refer to each other's objects.

Anything that cannot be converted is listed on standard error, with its location and the
reason. A route that cannot be converted, or that would lose access control, stays and
responds with 503 until you fix it. The last line counts the objects that are exact, changed
and closed. With --strict, any note makes the exit code 2; the output is still written.
The same holds without --strict if the check of the output stops at the limit on the compiled
size; see --compiled-bytes.`,
		Example: `  muster convert kong.yaml > muster.yaml
  muster convert manifests/ --output-file muster.yaml --report report.json --strict
  muster convert kong.yaml | muster diff -f -`,
		Args: cobra.ArbitraryArgs,
	}
	files.add(cmd)
	cmd.Flags().StringVar(&from, "from", "", "input format, instead of detecting it: "+strings.Join(convert.Formats(), ", "))
	cmd.Flags().StringVar(&output, "output-file", "", "file to write, in YAML (default: standard output)")
	cmd.Flags().StringVar(&reportFile, "report", "", "file to write the outcome of each object to, as JSON")
	cmd.Flags().BoolVar(&strict, "strict", false, "exit with 2 unless everything is converted exactly")
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "replace an existing output file or report")
	cmd.Flags().BoolVar(&oldKong, "old-kong-defaults", false, "read omitted fields as Kong before 3.14: plain HTTP, credentials passed on, no certificate checks, limits that fail open")
	compiledBytesFlag(cmd, &limit)
	_ = cmd.MarkFlagFilename("report", "json")
	_ = cmd.MarkFlagFilename("output-file", "yaml", "yml")
	_ = cmd.RegisterFlagCompletionFunc("from", cobra.FixedCompletions(convert.Formats(), cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		texts, err := readTexts(a.Env, append(files.names, args...))
		if err != nil {
			return err
		}
		if !overwrite {
			if err := refuseExisting(a.Env, output, reportFile); err != nil {
				return err
			}
		}
		options := convert.Options{From: from, Plugins: plugin.Set(), OldKong: oldKong}
		if files.useEnv {
			options.Env = a.Env.LookupEnv
		}
		converted, err := convert.Files(texts, options)
		if err != nil {
			return cmdline.Usagef("%v", err)
		}
		unread := []string{resource.CodeSyntax, resource.CodeTooLarge, resource.CodeReference}
		if slices.ContainsFunc(converted.Problems, func(p resource.Problem) bool { return slices.Contains(unread, p.Code) }) {
			cmdline.PrintProblems(a.Env.Stderr, apply.InOrder(converted.Problems), display.Resources(converted.Resources))
			return cmdline.Usagef("a file cannot be read; nothing was written")
		}
		data, err := lintConverted(a.Env, converted, limit)
		if err != nil {
			return err
		}
		cmdline.PrintProblems(a.Env.Stderr, apply.InOrder(converted.Problems), display.Resources(converted.Resources))
		report := reportOf(converted)
		if err := writeReport(a.Env, reportFile, report); err != nil {
			return err
		}
		if len(converted.Resources) == 0 {
			return cmdline.Usagef("%s: nothing to convert", strings.Join(append(files.names, args...), ", "))
		}
		if err := writeConverted(a, output, data, len(converted.Resources)); err != nil {
			return err
		}
		a.Say("%s", report.Summary)
		if slices.ContainsFunc(converted.Problems, apply.IsUnchecked) {
			return uncheckedFailure()
		}
		if strict && !report.Summary.exact() {
			return &cmdline.Failure{Err: errors.New("--strict: the conversion is not exact"), Code: cmdline.ExitInvalid}
		}
		return nil
	}
	return cmd
}

// refuseExisting returns an error if one of the names is that of a file with content, which may be an input or have been edited.
func refuseExisting(env cmdline.Env, names ...string) error {
	for _, name := range names {
		if info, err := os.Stat(env.Path(name)); name != "-" && err == nil && info.Mode().IsRegular() && info.Size() > 0 {
			return &cmdline.Failure{Err: fmt.Errorf("%s exists", name), Code: cmdline.ExitConflict, Try: "another name, or --overwrite"}
		}
	}
	return nil
}

func writeConverted(a *cmdline.App, output string, data []byte, resources int) error {
	if output == "" || output == "-" {
		_, err := a.Env.Stdout.Write(data)
		return err
	}
	// Certificates' keys and credentials are in it.
	if err := os.WriteFile(a.Env.Path(output), data, 0o600); err != nil {
		return fmt.Errorf("write the file: %w", err)
	}
	a.Say("%s: %s", output, cmdline.Plural(resources, "resource"))
	return nil
}

// readTexts reads files, directories or stdin.
func readTexts(env cmdline.Env, args []string) ([]convert.File, error) {
	if len(args) == 0 {
		return nil, cmdline.Usagef("no input: specify files or directories, or - for stdin")
	}
	var texts []convert.File
	for _, arg := range args {
		names, err := env.Files().Expand(arg)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			data, err := env.Files().ReadFile(name)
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

// lintConverted returns the objects as a file that lint accepts. Routes that it would refuse are
// closed, other objects left out. If the check stops early, it adds [apply.Unchecked] to the problems.
func lintConverted(env cmdline.Env, converted *convert.Result, limit sizeFlag) ([]byte, error) {
	reader := newReader(env)
	reader.Compile = compilerFor(nil, limit)
	for {
		data, err := resource.EncodeFile(converted.Resources)
		if err != nil {
			return nil, err
		}
		problems, err := reader.Lint("converted", data)
		if err != nil {
			return nil, err
		}
		// Closing routes cannot make the whole small enough for one group.
		var tooLarge resource.Problems
		problems = slices.DeleteFunc(problems, func(p resource.Problem) bool {
			if apply.IsUnchecked(p) {
				tooLarge = slices.Insert(tooLarge, 0, p)
				return true
			}
			if strings.HasPrefix(p.Message, "it makes the xDS resource ") {
				tooLarge = append(tooLarge, resource.Problem{Code: resource.CodeTooLarge, Message: "the output is too large for one group: " + p.Message, Hint: "give routes different hosts or paths, or split the file"})
				return true
			}
			return false
		})
		if len(problems) == 0 {
			converted.Problems = append(converted.Problems, tooLarge[:min(len(tooLarge), 1)]...)
			return append([]byte("# Written by muster convert.\n"), data...), nil
		}
		if !converted.Close(problems) {
			return nil, &apply.InvalidError{Problems: problems, Names: display.Resources(converted.Resources)}
		}
	}
}
