package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/rollback"
)

// This file has what stays of a rollout that is aborted or reverted. Nothing here may refuse either.

// completeAbort keeps the rollout's credentials and valid certificates in the draft of an abort or revert. The message says what stays,
// because a revert has no response.
func (s *Service) completeAbort(d *draft, g *state.Group) {
	if g.Rollout() == nil || (!aborts(d.commit) && d.commit.GetRollout().GetAction() != musterv1.RolloutAction_ROLLOUT_ACTION_REVERT) {
		return
	}
	notes := keepCohortCredentials(d, g)
	if notes = append(notes, s.keepCohortCertificates(d, g)...); len(notes) == 0 {
		return
	}
	for _, note := range notes {
		d.warnings = append(d.warnings, &musterv1.Warning{Message: note})
	}
	said := printable(strings.Join(notes, "; "), state.MaxMessage*3/4)
	d.commit.Message = strings.TrimPrefix(printable(d.commit.GetMessage(), state.MaxMessage-len(said)-len("; "))+"; "+said, "; ")
}

// keepCohortCredentials applies [rollback.EndOf] to a draft, and returns what to say.
func keepCohortCredentials(d *draft, g *state.Group) (notes []string) {
	given, transition := d.commit.GetChanges(), d.commit.GetRollout()
	end := rollback.EndOf(g, given)
	if len(end.Needed) > 0 {
		notes = append(notes, fmt.Sprintf("%s comes back with its key, because a restored object needs it", end.Needed[0]))
	}
	if len(end.Warnings) == 0 {
		return notes
	}
	d.commit.RollbackOverrides = end.Objects
	for _, key := range end.Deleted { // only an abort can have changes
		d.commit.Rollout = &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, Id: transition.GetId(), Step: transition.GetStep()}
		d.commit.Changes = append(slices.Clip(d.commit.GetChanges()), &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
	}
	if !canKeep(g, d.commit, end.Objects) {
		d.commit.RollbackOverrides, d.commit.Changes, d.commit.Rollout = nil, given, transition
		return []string{"the earlier credentials come back, because the rollout's do not fit the restored objects: " + summarizeKept(end.Warnings, false)}
	}
	d.staysDeleted = end.Deleted
	return append(notes, fmt.Sprintf("%s (%s); %s", steering.KeptCredentials, summarizeKept(end.Warnings, true), rollback.Remedy(end.Earlier)))
}

// summarizeKept names the first objects of some warnings.
func summarizeKept(warnings resource.Problems, withMessages bool) string {
	const shown = 3
	var parts []string
	for _, w := range warnings[:min(len(warnings), shown)] {
		part := w.Object.String()
		if withMessages {
			part += " " + printable(w.Message, 80)
		}
		parts = append(parts, part)
	}
	if len(warnings) > shown {
		parts = append(parts, fmt.Sprintf("and %d more", len(warnings)-shown))
	}
	return strings.Join(parts, ", ")
}

// keepCohortCertificates applies the rule of keepCertificates to a draft, and returns what to say.
func (s *Service) keepCohortCertificates(d *draft, g *state.Group) []string {
	plain, err := state.Preview(g, d.commit, "", nil)
	if err != nil {
		return nil // the evaluation reports it
	}
	objects, _ := rollback.KeepCertificates(s.cfg.Now(), rollback.Difference{Before: g.View(), After: plain.Group.View(), Changes: plain.Changes})
	objects = slices.DeleteFunc(objects, func(r *musterv1.Resource) bool {
		return slices.ContainsFunc(d.commit.GetChanges(), func(c *musterv1.Change) bool { return plan.Key(c) == resource.KeyOf(r) })
	})
	if len(objects) == 0 {
		return nil
	}
	// Of two overrides of an object the first counts, and these were made from the draft's.
	credentials := d.commit.GetRollbackOverrides()
	d.commit.RollbackOverrides = slices.Concat(objects, credentials)
	if !canKeep(g, d.commit, objects) {
		d.commit.RollbackOverrides = credentials
		return nil
	}
	return []string{fmt.Sprintf("%s keeps the rollout's certificate, because the earlier one has expired", resource.KeyOf(objects[0]))}
}

// canKeep reports whether a command works with some of its overrides. The request may delete what an object needs, and an issuer may not
// have the names of the earlier ssl.
func canKeep(g *state.Group, commit *musterv1.CommitCommand, objects []*musterv1.Resource) bool {
	after, err := state.Preview(g, commit, "", nil)
	return err == nil && !lacksClaims(after.Group.View(), slices.DeleteFunc(slices.Clone(objects), func(r *musterv1.Resource) bool {
		today, _ := g.View().Get(resource.KeyOf(r))
		return slices.Equal(claim.Of(r.GetSsl()), claim.Of(resourceOf(today).GetSsl())) // its orders may still be running
	}))
}

// printable returns the start of a text as a revision's message may have it, in at most limit bytes.
func printable(text string, limit int) string {
	return strings.Map(func(r rune) rune {
		if resource.IsUnprintable(r) || r == '\n' {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text[:min(len(text), limit)], ""))
}
