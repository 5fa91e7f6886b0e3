package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// refuse notes the objects that problems are about, and returns how many are new.
func (s *source) refuse(problems resource.Problems) int {
	before := len(s.refused)
	for _, p := range problems {
		if !p.Warning && p.Object != (resource.Key{}) {
			s.refused[p.Object] = true
		}
	}
	return len(s.refused) - before
}

// skip leaves out the refused objects, and those that a server would refuse.
func (s *source) skip() error {
	for {
		if err := s.leaveOut(); err != nil {
			return err
		}
		trial := &source{places: s.places, stored: s.stored} // which changes the objects
		for _, r := range s.resources {
			trial.resources = append(trial.resources, proto.CloneOf(r))
		}
		problems, err := trial.trial()
		if err != nil {
			return err
		}
		s.skipped = append(s.skipped, problems...)
		if s.refuse(problems) == 0 {
			break
		}
	}
	if len(s.resources) == 0 && len(s.skipped) > 0 {
		return &invalidError{problems: inOrder(s.skipped)}
	}
	return nil
}

// leaveOut removes the refused objects, and those that need one of them. Without a global
// rule that keeps callers out, nothing can be taken.
func (s *source) leaveOut() error {
	called := namesOf(s.resources)
	for before := -1; before != len(s.refused); {
		before = len(s.refused)
		for _, r := range s.resources {
			key := resource.KeyOf(r)
			for _, ref := range resource.References(r) {
				if s.refused[ref.To] && !s.refused[key] {
					s.refused[key] = true
					s.skipped = append(s.skipped, at(resource.Problem{
						Path: ref.Path, Code: resource.CodeReference, Message: "needs " + called.of(ref.To) + ", which is skipped",
					}, s.places[key], key))
				}
			}
		}
	}
	for _, r := range s.resources {
		for name := range r.GetGlobalRule().GetPlugins() {
			if s.refused[resource.KeyOf(r)] && convert.IsGuard(name) {
				s.skipped = append(s.skipped, at(resource.Problem{
					Code: resource.CodeInvalid, Message: "restricts access to all routes: nothing is applied without it", Hint: "fix it, or remove it from the files",
				}, s.places[resource.KeyOf(r)], resource.KeyOf(r)))
				return &invalidError{problems: inOrder(s.skipped)}
			}
		}
	}
	s.resources = slices.DeleteFunc(s.resources, func(r *musterv1.Resource) bool { return s.refused[resource.KeyOf(r)] })
	s.warnings = slices.DeleteFunc(s.warnings, func(p resource.Problem) bool { return s.refused[p.Object] })
	return nil
}

// applyRight commits what is right, and leaves out what only the server can refuse, such as
// a reference to an object that the group does not have.
func (s *source) applyRight(ctx context.Context, c *client, w *writeFlags) (*difference, *musterv1.CommitResponse, error) {
	for {
		d, err := c.compare(ctx, s, false)
		if err != nil {
			return nil, nil, err
		}
		expected, err := w.base(d.revision)
		if err != nil {
			return nil, nil, err
		}
		resp, err := d.commit(ctx, c, s, expected, &musterv1.CommitRequest{DryRun: w.dryRun, Message: w.message})
		var invalid *invalidError
		if !c.app.skipInvalid || !errors.As(err, &invalid) || s.refuse(invalid.problems) == 0 {
			return d, resp, err
		}
		s.skipped = append(s.skipped, invalid.problems...)
		if err := s.skip(); err != nil {
			return nil, nil, err
		}
	}
}

// printSkipped prints what was done and what was left out.
func (a *app) printSkipped(group string, s *source, d *difference, resp *musterv1.CommitResponse, dryRun bool) error {
	skipped := inOrder(s.skipped)
	a.printProblems(a.env.Stderr, skipped)
	answer, err := messageJSON(resp)
	if err != nil {
		return err
	}
	list, err := json.Marshal(problemsJSON(skipped))
	if err != nil {
		return err
	}
	answer = slices.Concat(bytes.TrimSuffix(answer, []byte("}")), []byte(`,"skipped":`), list, []byte("}"))
	return a.print(json.RawMessage(answer), func(t *table) {
		changesTable(group, resp, d.called, dryRun)(t)
		if len(s.refused) > 0 {
			t.text("%s skipped", plural(len(s.refused), "resource"))
		}
	})
}
