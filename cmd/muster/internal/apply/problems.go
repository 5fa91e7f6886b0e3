package apply

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// InvalidError is invalid input, found by this program or the server.
type InvalidError struct {
	Problems resource.Problems
	// Try suggests what to do, and may be empty.
	Try string
	// Names has the names of the objects that the problems mention, and may be nil.
	Names display.Namer
}

// Names returns the names of the objects in the files. s may be nil.
func (s *Source) Names() display.Namer {
	if s == nil {
		return nil
	}
	return display.Resources(s.Resources)
}

// invalid returns the error for problems of the files.
func (s *Source) invalid(problems resource.Problems) *InvalidError {
	return &InvalidError{Problems: InOrder(problems), Names: s.Names()}
}

func (e *InvalidError) Error() string {
	return count(len(e.Problems), "problem") + "; nothing was changed"
}

// InOrder sorts problems by their places; problems without a place come last.
func InOrder(ps resource.Problems) resource.Problems {
	slices.SortStableFunc(ps, func(a, b resource.Problem) int {
		return cmp.Or(cmp.Compare(unplaced(a), unplaced(b)), cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return ps
}

func unplaced(p resource.Problem) int {
	if p.Line > 0 {
		return 0
	}
	return 1
}

// at fills in the place of a problem in a file.
func at(p resource.Problem, places resource.Positions, key resource.Key) resource.Problem {
	p.Object = key
	located := places.Locate(resource.Problems{p})[0]
	located.Within = p.Within
	return located
}

// Locate finds the place in the files of a problem with a field of a transaction.
func (s *Source) Locate(p resource.Problem, changes []*musterv1.Change) resource.Problem {
	key, path := plan.Locate(p.Path, changes)
	if key == (resource.Key{}) {
		return p
	}
	p.Path = path
	return at(p, s.places[key], key)
}

// MergeWarnings returns the warnings about the files and the server's warnings about a transaction, with
// their places. It also sets all of them in resp.
func (s *Source) MergeWarnings(resp *musterv1.CommitResponse, changes []*musterv1.Change) resource.Problems {
	local := withoutGuesses(s.Warnings, changes)
	warnings := slices.Clone(local)
	warned := map[resource.Problem]bool{} // by object and path
	for _, p := range local {
		warned[resource.Problem{Object: p.Object, Path: p.Path}] = true
	}
	for _, w := range resp.GetWarnings() {
		p := s.Locate(resource.Problem{Path: w.GetField(), Message: w.GetMessage(), Hint: w.GetHint(), Warning: true}, changes)
		if !warned[resource.Problem{Object: p.Object, Path: p.Path}] {
			warnings = append(warnings, p)
		}
	}
	resp.Warnings = nil
	for _, w := range warnings {
		field := w.Path
		if w.Object != (resource.Key{}) {
			field = w.Object.String() + ": " + field
		}
		resp.Warnings = append(resp.Warnings, &musterv1.Warning{Field: field, Message: w.Message, Hint: w.Hint})
	}
	return warnings
}

// withoutGuesses leaves out the warnings that a transaction's discovery documents may be unread. The server warns of those that are.
func withoutGuesses(warnings resource.Problems, changes []*musterv1.Change) resource.Problems {
	logins := map[resource.Key]bool{}
	for _, c := range changes {
		if openid.Config(c.GetPut()) != nil {
			logins[resource.KeyOf(c.GetPut())] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(warnings), func(p resource.Problem) bool {
		return logins[p.Object] && strings.HasPrefix(p.Message, openid.UnlessRead)
	})
}

// count returns "1 route" or "2 routes".
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
