package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/apply"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func lintCommand(a *cmdline.App) *cobra.Command {
	var files fileFlags
	cmd := &cobra.Command{
		Use:   "lint FILE|DIR|- ...",
		Short: "Check files without a server",
		Long: `Check files like apply does, without a server: unknown fields and plugins, invalid values,
invalid certificates, settings that no data plane supports, conflicts between objects. It
lists every problem with its location and exits with 2 if there is one. An expired
certificate is only a warning, as the group may already have it. References to objects that
are not in the files are not checked, as the group may have these objects.

It warns when two routes match the same requests with the same conditions and priority.`,
		Example: `  muster lint shop.yaml
  muster lint config/ -o json`,
		Args: cobra.ArbitraryArgs,
	}
	files.add(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		args = append(files.names, args...)
		src, err := files.reader(a.Env).Read(args)
		var problems, warnings resource.Problems
		var inv *apply.InvalidError
		switch {
		case errors.As(err, &inv):
			problems = inv.Problems
		case err == nil:
			problems, warnings, err = src.Trial()
		}
		if err != nil && inv == nil {
			return err
		}
		warnings = apply.InOrder(slices.Concat(src.Warnings, warnings, src.Overlaps()))
		cmdline.PrintProblems(a.Env.Stderr, warnings)
		err = a.Print(problemsJSON(apply.InOrder(slices.Concat(problems, warnings))), func(t *cmdline.Table) {
			if len(problems) > 0 {
				var b strings.Builder
				cmdline.PrintProblems(&b, problems)
				t.Text("%s", strings.TrimSuffix(b.String(), "\n"))
				return
			}
			t.Text("%s: %s, no problems", strings.Join(args, ", "), cmdline.Plural(len(src.Resources), "resource"))
		})
		if err == nil && len(problems) > 0 {
			return &cmdline.Failure{Err: errors.New(cmdline.Plural(len(problems), "problem")), Code: cmdline.ExitInvalid}
		}
		return err
	}
	return cmd
}

// compileAlone commits objects to an empty group and compiles it, like a server.
func compileAlone(objects []*musterv1.Resource) (problems, warnings resource.Problems, err error) {
	const id = "files"
	st, result := state.New().Take(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: id, Name: id, Level: uint32(level.Newest)}}})
	if result.Err != nil {
		return nil, nil, fmt.Errorf("lint: %w", result.Err)
	}
	commit := &musterv1.CommitCommand{Group: id, Secrets: map[string]string{}}
	var keys []resource.Key
	for _, r := range objects {
		keys = append(keys, resource.KeyOf(r))
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		if at := openid.DocumentURL(r); at != "" { // the servers may be able to read it
			commit.Secrets[at] = openid.Placeholder
		}
	}
	st, result = st.Take(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
	if result.Err != nil && !errors.As(result.Err, &problems) {
		return nil, nil, fmt.Errorf("lint: %w", result.Err)
	}
	group, _ := st.Group(id)
	compiled, _, refused := compile.Full(group.View())
	return slices.Concat(problems, refused), slices.Concat(compiled.Warnings(), compiled.ProxylessWarnings(context.Background(), group.View(), keys, false)), nil
}
