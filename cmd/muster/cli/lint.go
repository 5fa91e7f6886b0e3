package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/loader"
	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/internal/overlap"
	"github.com/musterhq/muster/internal/parallel"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func lintCommand(a *cmdline.App) *cobra.Command {
	var files fileFlags
	var complete bool
	var limit sizeFlag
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
problem if the route that gets it lacks a guard of the other.

Like a server, it stops at the limit on the compiled size. It then warns that the files were
not checked to their end, and exits with 2. For a group with a higher quota, pass
--compiled-bytes.`,
		Example: `  muster lint shop.yaml
  muster lint config/ -o json`,
		Args: cobra.ArbitraryArgs,
	}
	files.add(cmd)
	cmd.Flags().BoolVar(&complete, "complete", false, "the files are the whole group: fail for all that an empty group refuses")
	compiledBytesFlag(cmd, &limit)
	a.OutputFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		args = append(files.names, args...)
		reader := files.reader(a)
		reader.Compile = compilerFor(noObject, limit)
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
		if err == nil && slices.ContainsFunc(warnings, apply.IsUnchecked) {
			return uncheckedFailure()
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
func compilerFor(before loader.Lookup, limit sizeFlag) apply.Compiler {
	return func(objects []*musterv1.Resource) (resource.Problems, resource.Problems, error) {
		return compileAlone(objects, before, compile.Limit{Bytes: uint64(limit)})
	}
}

// compileAlone commits objects to an empty group and compiles it, like a server.
func compileAlone(objects []*musterv1.Resource, before loader.Lookup, limit compile.Limit) (problems, warnings resource.Problems, err error) {
	unloaded, codeWarnings := loadAlone(objects, before).Warnings()
	if len(unloaded) > 0 { // the compiler would repeat them
		return unloaded, codeWarnings, nil
	}
	view, problems, err := viewOf(objects)
	if err != nil {
		return nil, nil, err
	}
	var keys []resource.Key
	var changes []state.Change
	for e := range view.Entries() {
		keys, changes = append(keys, e.Key), append(changes, state.Change{Key: e.Key, After: e})
	}
	ctx := context.Background()
	compiled, _, refused, err := compile.EmptyWith(parallel.Run).NextWithin(ctx, view, changes, limit)
	if tooLarge, ok := errors.AsType[*compile.SizeError](err); ok {
		return problems, append(codeWarnings, apply.Unchecked(tooLarge)), nil
	} else if err != nil {
		return nil, nil, err
	}
	return slices.Concat(problems, refused), slices.Concat(codeWarnings, compiled.Warnings(), compiled.ProxylessWarnings(ctx, view, keys, false)), nil
}

// sizeFlag is a number of bytes, such as 10MiB.
type sizeFlag uint64

func (f *sizeFlag) Type() string   { return "size" }
func (f *sizeFlag) String() string { return strconv.FormatUint(uint64(*f), 10) }

func (f *sizeFlag) Set(text string) error {
	n, err := humanize.ParseBytes(text)
	if err != nil {
		return errors.New("not a size such as 10MiB")
	}
	*f = sizeFlag(n)
	return nil
}

// compiledBytesFlag adds the flag of the commands that compile files without a server.
func compiledBytesFlag(cmd *cobra.Command, limit *sizeFlag) {
	cmd.Flags().Var(limit, "compiled-bytes", "check up to this compiled size, such as 1GiB, for a group with that quota (default: the limit without a quota)")
}

// uncheckedFailure ends a command that has printed the warning [apply.Unchecked]. Its files may be invalid, so it must not succeed.
func uncheckedFailure() error {
	return &cmdline.Failure{
		Err: errors.New("the check stopped at the limit on the compiled size"), Code: cmdline.ExitInvalid,
		Try: "--compiled-bytes SIZE, if `muster group quota` shows a higher limit for the group",
	}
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
