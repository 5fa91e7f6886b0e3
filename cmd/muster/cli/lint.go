package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/spf13/cobra"
)

func (a *app) lintCommand() *cobra.Command {
	var files []string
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
	a.filesFlag(cmd, &files)
	a.outputFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		args = append(files, args...)
		src, err := a.readSource(args)
		var problems resource.Problems
		var inv *invalidError
		switch {
		case errors.As(err, &inv):
			problems = inv.problems
		case err == nil:
			problems, err = src.trial()
			src.warnings = inOrder(append(src.warnings, src.compilerWarnings...))
		}
		if err != nil && inv == nil {
			return err
		}
		src.warnings = inOrder(append(src.warnings, src.overlaps(src.resources, func(resource.Key) bool { return true })...))
		a.printProblems(a.env.Stderr, src.warnings)
		err = a.print(problemsJSON(inOrder(append(slices.Clone(problems), src.warnings...))), func(t *table) {
			if len(problems) > 0 {
				var b strings.Builder
				a.printProblems(&b, problems)
				t.text("%s", strings.TrimSuffix(b.String(), "\n"))
				return
			}
			t.text("%s: %s, no problems", strings.Join(args, ", "), plural(len(src.resources), "resource"))
		})
		if err == nil && len(problems) > 0 {
			return &failure{err: errors.New(plural(len(problems), "problem")), code: exitInvalid}
		}
		return err
	}
	return cmd
}

// trial commits the objects to an empty group and compiles it, like a server. It modifies the
// objects: the group sets their times.
func (s *source) trial() (resource.Problems, error) {
	whole := make(map[resource.Key]*musterv1.Resource, len(s.resources))
	keys := make([]resource.Key, len(s.resources))
	for i, r := range s.resources {
		keys[i] = resource.KeyOf(r)
		whole[keys[i]] = r
	}
	keepWhole(whole)
	problems := resource.Mismatches(func(k resource.Key) (*musterv1.Resource, bool) { return whole[k], whole[k] != nil }, keys)
	for _, p := range problems {
		delete(whole, p.Object)
	}
	keepWhole(whole)

	const id = "files"
	st, result := state.New().Take(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: id, Name: id, Level: uint32(level.Newest)}}})
	if result.Err != nil {
		return nil, fmt.Errorf("lint: %w", result.Err)
	}
	commit := &musterv1.CommitCommand{Group: id, Secrets: map[string]string{}}
	for _, key := range keys {
		if r := whole[key]; r != nil {
			commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
			if at := openid.DocumentURL(r); at != "" { // the servers may be able to read it
				commit.Secrets[at] = openid.Placeholder
			}
		}
	}
	var refused resource.Problems
	if st, result = st.Take(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}}); errors.As(result.Err, &refused) {
		problems = append(problems, refused...)
	} else if result.Err != nil {
		return nil, fmt.Errorf("lint: %w", result.Err)
	}
	group, _ := st.Group(id)
	compiled, _, refused := compile.Full(group.View())
	s.compilerWarnings = nil
	for _, w := range compiled.Warnings() {
		s.compilerWarnings = append(s.compilerWarnings, at(w, s.places[w.Object], w.Object))
	}
	problems = append(problems, refused...)
	var placed resource.Problems
	for _, p := range problems {
		// The secret behind a mask may be valid.
		if r := whole[p.Object]; r != nil && len(resource.WithoutMasked(r, resource.Problems{p})) == 0 {
			continue
		}
		placed = append(placed, at(p, s.places[p.Object], p.Object))
	}
	placed, _ = s.tolerate(placed).Warnings()
	return inOrder(placed), nil
}

// keepWhole drops the objects that refer to missing ones.
func keepWhole(objects map[resource.Key]*musterv1.Resource) {
	for before := 0; before != len(objects); {
		before = len(objects)
		for key, r := range objects {
			for _, ref := range resource.References(r) {
				if objects[ref.To] == nil {
					delete(objects, key)
				}
			}
		}
	}
}

// further returns the additional problems that a trial finds, so that all are reported together. If
// a file was read only in part, problems of relations between objects are left out: they may be
// wrong.
func (s *source) further(known resource.Problems, readWhole bool) (more resource.Problems) {
	// The compiler expects valid objects. If an invalid one makes it panic, the known
	// problems are still listed.
	defer func() {
		if recover() != nil {
			more = nil
		}
	}()
	found, err := s.trial()
	if err != nil {
		return nil
	}
	type spot struct {
		file         string
		line, column int
	}
	listed := map[spot]bool{}
	for _, p := range known {
		listed[spot{p.File, p.Line, p.Column}] = true
	}
	for _, p := range found {
		certain := readWhole || p.Code == resource.CodeUnsupported || p.Code == resource.CodeInvalid
		if certain && !listed[spot{p.File, p.Line, p.Column}] {
			more = append(more, p)
		}
	}
	return more
}
