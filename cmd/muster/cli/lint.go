package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/loader"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func lintCommand(a *cmdline.App) *cobra.Command {
	var files fileFlags
	var complete bool
	cmd := &cobra.Command{
		Use:   "lint FILE|DIR|- ...",
		Short: "Check files without a server",
		Long: `Check files like apply does, without a server: unknown fields and plugins, invalid values,
invalid certificates, settings that no data plane supports, conflicts between objects. It
lists every problem with its location and exits with 2 if there is one. An expired
certificate is only a warning, as the group may already have it. So is a reference to an object
that is not in the files, or a masked secret, unless you pass --complete. Only a server can
check the values of references to secrets.

It loads Lua code, has custom plugins check their configurations, and names the line of each
error, of each API that muster lacks, and of code that works otherwise than in APISIX. It
knows only the custom plugins in the files.

It warns when two routes with the same path and priority can match one request. That is a
problem if the route that gets it lacks a guard of the other.`,
		Example: `  muster lint shop.yaml
  muster lint config/ -o json`,
		Args: cobra.ArbitraryArgs,
	}
	files.add(cmd)
	cmd.Flags().BoolVar(&complete, "complete", false, "the files are the whole group: fail for all that an empty group refuses")
	a.OutputFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		args = append(files.names, args...)
		reader := files.reader(a)
		reader.Compile = compilerFor(noObject)
		src, err := reader.Read(args)
		var problems, warnings resource.Problems
		if inv, invalid := errors.AsType[*apply.InvalidError](err); invalid {
			problems = inv.Problems // without missing references: an invalid object may be the one that seems to be missing
		} else if err != nil {
			return err
		} else if problems, warnings, err = lintSource(src, complete); err != nil {
			return err
		}
		problems, warnings = apply.InOrder(slices.Concat(problems, warnings, src.Warnings)).Warnings()
		cmdline.PrintProblems(a.Env.Stderr, warnings, src.Names())
		err = a.Print(problemsJSON(apply.InOrder(slices.Concat(problems, warnings))), func(t *cmdline.Table) {
			if len(problems) > 0 {
				var b strings.Builder
				cmdline.PrintProblems(&b, problems, src.Names())
				t.Text("%s", strings.TrimSuffix(b.String(), "\n"))
				return
			}
			verdict := "no problems"
			if len(warnings) > 0 {
				verdict = cmdline.Plural(len(warnings), "warning")
			}
			t.Text("%s: %s, %s", strings.Join(args, ", "), cmdline.Plural(len(src.Resources), "resource"), verdict)
		})
		if err == nil && len(problems) > 0 {
			return &cmdline.Failure{Err: errors.New(cmdline.Plural(len(problems), "problem")), Code: cmdline.ExitInvalid}
		}
		return err
	}
	return cmd
}

// lintSource returns the failures and warnings of valid files.
func lintSource(src *apply.Source, complete bool) (failures, warnings resource.Problems, err error) {
	problems, warnings, err := src.Trial()
	warnings = append(warnings, src.Needs()...)
	for i, p := range warnings {
		refused := overlap.IsBypass(p)
		warnings[i].Warning = !refused && (!complete || p.Code != resource.CodeReference && p.Code != resource.CodeTooLarge)
	}
	failures, warnings = slices.Concat(problems, warnings).Warnings()
	return failures, warnings, err
}

// noObject is the [loader.Lookup] of an empty group, in which all code is new.
func noObject(resource.Key) *musterv1.Resource { return nil }

// compilerFor returns compileAlone as a compiler. before is as in [loader.Group]: without it, a server decides which code is new.
func compilerFor(before loader.Lookup) apply.Compiler {
	return func(objects []*musterv1.Resource) (resource.Problems, resource.Problems, error) {
		return compileAlone(objects, before)
	}
}

// compileAlone commits objects to an empty group and compiles it, like a server.
func compileAlone(objects []*musterv1.Resource, before loader.Lookup) (problems, warnings resource.Problems, err error) {
	unloaded, codeWarnings := loadAlone(objects, before).Warnings()
	if len(unloaded) > 0 { // the compiler would repeat them
		return unloaded, codeWarnings, nil
	}
	view, problems, err := viewOf(objects)
	if err != nil {
		return nil, nil, err
	}
	var keys []resource.Key
	for _, r := range objects {
		keys = append(keys, resource.KeyOf(r))
	}
	compiled, _, refused := compile.Full(view)
	if compiled.Size() > compiled.DefaultLimit() {
		warnings = resource.Problems{{
			Code: resource.CodeTooLarge, Warning: true, Hint: "see " + manual.URL("docs/reference/limits.md#compiled-size"),
			Message: fmt.Sprintf("the files compile to %d bytes, so apply fails unless the group's limit is above the default of %d", compiled.Size(), compiled.DefaultLimit()),
		}}
	}
	return slices.Concat(problems, refused), slices.Concat(warnings, codeWarnings, compiled.Warnings(), compiled.ProxylessWarnings(context.Background(), view, keys, false)), nil
}

// loadAlone loads the code of objects that are a whole group, and gives its custom plugins their modules.
func loadAlone(objects []*musterv1.Resource, before loader.Lookup) resource.Problems {
	plugins := map[resource.Key]*musterv1.Resource{}
	for _, r := range objects {
		if r.GetCustomPlugin() != nil {
			plugins[resource.KeyOf(r)] = r
		}
	}
	group := loader.Group{Lookup: func(key resource.Key) *musterv1.Resource { return plugins[key] }, Before: before}
	return loader.New(group, (&loader.Worker{}).Run).Load(objects)
}

// tiesOf warns of the ties that some objects have in a group, whether or not they are new. It modifies the group's objects.
func tiesOf(written, group []*musterv1.Resource) (resource.Problems, error) {
	view, _, err := viewOf(group)
	if err != nil {
		return nil, err
	}
	var changes []state.Change
	for _, r := range written {
		if e, found := view.Get(resource.KeyOf(r)); found {
			changes = append(changes, state.Change{Key: e.Key, After: e})
		}
	}
	compiled, _, _ := compile.Full(view)
	compiled, _, _ = compiled.Next(view, changes)
	return overlap.Ties(compiled.Warnings()), nil
}

// viewOf commits objects to an empty group. The group stays empty if there are problems.
func viewOf(objects []*musterv1.Resource) (view state.View, problems resource.Problems, err error) {
	const id = "files"
	st, result := state.New().Take(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: id, Name: id, Level: state.GroupLevel}}})
	if result.Err != nil {
		return view, nil, fmt.Errorf("lint: %w", result.Err)
	}
	commit := &musterv1.CommitCommand{Group: id, Secrets: map[string]string{}}
	for _, r := range objects {
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		if at := openid.DocumentURL(r); at != "" { // the servers may be able to read it
			commit.Secrets[at] = openid.Placeholder
		}
	}
	st, result = st.Take(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
	if result.Err != nil && !errors.As(result.Err, &problems) {
		return view, nil, fmt.Errorf("lint: %w", result.Err)
	}
	group, _ := st.Group(id)
	return group.View(), problems, nil
}
