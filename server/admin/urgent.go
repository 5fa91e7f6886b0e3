package admin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/impact"
)

// This file says which changes must wait for a rollout, and which never do.

// blockedError refuses a transaction that cannot be staged now.
type blockedError struct {
	*state.RolloutError
	// waitFor is the rollout after which the transaction may succeed, or 0. urgent counts the changes that can be
	// committed by themselves.
	waitFor uint64
	urgent  int
}

func (e *blockedError) Error() string {
	if e.urgent > 0 {
		return e.RolloutError.Error() + plan.UrgentNote
	}
	return e.RolloutError.Error()
}

func (e *blockedError) Unwrap() error { return e.RolloutError }

func (e *blockedError) metadata() map[string]string {
	m := map[string]string{"group": e.Group}
	if e.waitFor != 0 {
		m["rollout"] = strconv.FormatUint(e.waitFor, 10)
	}
	if e.urgent > 0 {
		m["urgent"] = strconv.Itoa(e.urgent)
	}
	return m
}

// division is the changes of a transaction, by how soon they must reach the data planes.
type division struct {
	group   *state.Group
	changes []*musterv1.Change
	// invalid is set if the state machine refuses the changes even without a rollout. The other fields are then empty.
	invalid bool
	// staged are the changed objects that the running rollout stages, and stageable the others that a rollout would.
	staged, stageable []resource.Key
	// urgent has the objects that no rollout stages. Among them are the routine ones, of which only nodes or secrets
	// change while a rollout runs.
	urgent  map[resource.Key]bool
	routine []resource.Key
	// undone are the stageable objects that would be routine, had no rollout undone their change.
	undone []resource.Key
	// migrations are the credentials that must not change before their routes do.
	migrations []impact.Migration
}

// divide returns the division of a request's prepared changes.
func divide(g *state.Group, req *musterv1.CommitRequest, changes []*musterv1.Change) *division {
	d := &division{group: g, changes: changes, urgent: map[resource.Key]bool{}}
	after, err := state.Preview(g.Candidate(), &musterv1.CommitCommand{Changes: changes}, "", nil)
	if d.invalid = err != nil; d.invalid {
		return d
	}
	staged := stagedKeys(g)
	for _, c := range after.Changes {
		switch {
		case staged[c.Key]:
			d.staged = append(d.staged, c.Key)
		case !c.Stageable():
			d.urgent[c.Key] = true
		case g.Rollout() == nil || !isRoutine(c):
			d.stageable = append(d.stageable, c.Key)
		case wasUndone(g, c):
			d.stageable, d.undone = append(d.stageable, c.Key), append(d.undone, c.Key)
		default:
			d.routine = append(d.routine, c.Key)
		}
	}
	if req.GetRollout() != "" && len(d.staged)+len(d.stageable) == 0 { // the plan was given for exactly these
		d.stageable, d.routine = d.routine, nil
	}
	for _, key := range d.routine {
		d.urgent[key] = true
	}
	// The stable side is what must keep working, so the running rollout's changes count too.
	sides := impact.Difference{Before: g.Stable().View(), After: after.Group.View()}
	for _, c := range slices.Concat(g.Staged(), after.Changes) {
		c.Before, _ = sides.Before.Get(c.Key)
		c.After, _ = sides.After.Get(c.Key)
		sides.Changes = append(sides.Changes, c)
	}
	d.migrations = sides.Migrations(after.Changes)
	return d
}

// isRoutine reports whether only the nodes or the secrets of an object change, and some node is left.
func isRoutine(c state.Change) bool {
	if c.Before == nil || c.After == nil || c.Key.Kind == musterv1.Kind_KIND_XDS_RESOURCE {
		return false
	}
	before, had := withoutNodes(c.Before.Resource)
	after, has := withoutNodes(c.After.Resource)
	return bytes.Equal(resource.Digest(resource.Redact(before)), resource.Digest(resource.Redact(after))) && (len(has) > 0 || len(had) == 0)
}

// wasUndone reports whether a change may bring back content or nodes whose rollout did not finish. Files keep such a
// change, and their next commit brings it along.
func wasUndone(g *state.Group, c state.Change) bool {
	if _, kept := g.RevisionInfo(c.Before.Revision); !kept && c.Before.Author == secretsAuthor { // perhaps by a revert
		return true
	}
	_, has := withoutNodes(c.After.Resource)
	for r, info := range g.EndedRollouts() {
		if !slices.ContainsFunc(info.GetChanges(), func(change *musterv1.ResourceChange) bool { return resource.KeyFromProto(change.GetKey()) == c.Key }) {
			continue
		}
		changes, kept := g.Changes(r.GetEndedRevision()-1, r.GetEndedRevision())
		if !kept {
			return true
		}
		i := slices.IndexFunc(changes, func(undo state.Change) bool { return undo.Key == c.Key && undo.Before != nil })
		if i < 0 {
			continue
		}
		_, tried := withoutNodes(changes[i].Before.Resource)
		_, served := withoutNodes(c.Before.Resource)
		if changes[i].After != nil {
			_, restored := withoutNodes(changes[i].After.Resource)
			served = append(served, restored...)
		}
		if bytes.Equal(resource.Digest(changes[i].Before.Resource), resource.Digest(c.After.Resource)) ||
			slices.ContainsFunc(has, func(node string) bool { return slices.Contains(tried, node) && !slices.Contains(served, node) }) {
			return true
		}
	}
	return false
}

// withoutNodes returns a copy of an object without the nodes of its upstreams, and their addresses.
func withoutNodes(r *musterv1.Resource) (_ *musterv1.Resource, nodes []string) {
	r = proto.CloneOf(r)
	inline := []*musterv1.Upstream{r.GetUpstream(), r.GetService().GetUpstream(), r.GetRoute().GetUpstream(), r.GetStreamRoute().GetUpstream()}
	for _, u := range append(inline, r.GetService().GetUpstreams()...) {
		for _, n := range u.GetNodes() {
			nodes = append(nodes, fmt.Sprint(n.GetHost(), ":", n.GetPort()))
		}
		if u != nil {
			u.Nodes = nil
		}
	}
	return r, nodes
}

// urgentPart returns the changes that reach all data planes although the others are refused. If they are not valid by
// themselves, that is only the deletions of consumers and credentials.
func (d *division) urgentPart() []*musterv1.Change {
	migrating := map[resource.Key]bool{}
	for _, m := range d.migrations {
		for _, key := range m.Keys {
			migrating[key] = true
		}
	}
	part := slices.DeleteFunc(slices.Clone(d.changes), func(c *musterv1.Change) bool { return !d.urgent[plan.Key(c)] || migrating[plan.Key(c)] })
	if _, err := state.Preview(d.group, &musterv1.CommitCommand{Changes: part}, "", nil); err != nil {
		return slices.DeleteFunc(part, func(c *musterv1.Change) bool { return c.GetDelete() == nil })
	}
	return part
}

func (d *division) refuse(waitFor uint64, format string, args ...any) error {
	return &blockedError{&state.RolloutError{Group: d.group.ID(), Reason: fmt.Sprintf(format, args...)}, waitFor, len(d.urgentPart())}
}

// blocker returns what a refusal calls the running rollout, and the ways past it other than waiting. Another owner's
// rollout has only one: an abort and --now would drop that owner's change, and only that owner may approve it.
func blocker(g *state.Group, named string) (title, ways string) {
	title = fmt.Sprint("rollout ", g.Rollout().GetId())
	if name := g.RolloutOwner(); name != "" && name != named {
		return fmt.Sprintf("%s of owner %q", title, name), fmt.Sprintf("or ask owner %q to finish it", name)
	}
	return title, "abort it, or apply the change with --now"
}

// withUrgent makes a rollout's refusal of a commit say that it has urgent changes, and suits its remedy to the caller.
func (e *evaluation) withUrgent(err error) error {
	refusal, ok := errors.AsType[*state.RolloutError](err)
	req := e.tx.forward.GetCommit()
	if !ok || req == nil {
		return err
	}
	if reason, blocked := strings.CutSuffix(refusal.Reason, state.RolloutRemedy); blocked {
		_, ways := blocker(e.before, req.GetOwner())
		refusal.Reason = reason + "wait for it, " + ways
	}
	return divide(e.before, req, e.commit.GetChanges()).refuse(0, "%s", refusal.Reason)
}

// checkMigrations refuses a transaction that would break clients, because only a part of it is staged.
func (d *division) checkMigrations() error {
	if len(d.migrations) == 0 {
		return nil
	}
	m, orNow := d.migrations[0], ", or apply the change with --now"
	if d.group.Rollout() != nil { // its abort may take back the routes that accept the new credential
		orNow = ""
	}
	return d.refuse(0, "consumer %q would lose its %s credential on all data planes at once, but only the cohort's routes accept its %s credential; "+
		"keep both credentials until the rollout has finished%s", m.Consumer, m.From, m.To, orNow)
}

// stageDuringRollout is stage for a group with a running rollout. A write that a plan covers replaces the rollout,
// or is refused.
func (s *Service) stageDuringRollout(draft *draft, g *state.Group, req *musterv1.CommitRequest, by string) error {
	running, text := g.Rollout(), cmp.Or(req.GetRollout(), g.Meta().GetRollout())
	d := divide(g, req, draft.commit.GetChanges())
	covered := text != "" && (len(d.staged) > 0 || slices.ContainsFunc(d.stageable, func(key resource.Key) bool {
		return req.GetRollout() != "" || key.Kind != musterv1.Kind_KIND_SSL
	}))
	title, ways := blocker(g, req.GetOwner())
	switch {
	case d.invalid: // the state machine says why; it refuses a second rollout too
		draft.commit.Rollout = &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: running.GetPlan()}
		return nil
	case len(d.staged) > 0 && !covered:
		return d.refuse(0, "%s is staged in %s; wait for it, %s. Its author can replace it with --rollout", named(d.staged[0]), title, ways)
	case len(d.staged) > 0 && !auth.IsRolloutAuthor(s.cfg.Store.State(), running, by, s.cfg.Now()):
		return d.refuse(running.GetId(), "%s is staged in %s, which only its author %s can replace; wait for it with --wait, %s",
			named(d.staged[0]), title, running.GetAuthor(), ways)
	case len(d.staged) == 0 && covered:
		why := ""
		if slices.Contains(d.undone, d.stageable[0]) {
			why = ", because an earlier rollout of it did not finish"
		}
		return d.refuse(running.GetId(), "%s is still running, and the change of %s must be staged too%s; wait for it with --wait, %s. With --rollout none it reaches all data planes at once",
			title, named(d.stageable[0]), why, ways)
	case covered:
		if err := s.startFor(draft, g, text, req); err != nil {
			return err
		}
		draft.commit.Rollout.Id = running.GetId()
		if running.GetState() == musterv1.RolloutState_ROLLOUT_STATE_PAUSED {
			draft.warnings = append(draft.warnings, &musterv1.Warning{Message: fmt.Sprintf("this change ends rollout %d, which is paused; a rollout that replaces it is not", running.GetId())})
		}
		for _, key := range d.routine {
			draft.commit.Rollout.Urgent = append(draft.commit.Rollout.Urgent, key.Proto())
		}
	}
	if text != "" && len(d.routine) > 0 {
		draft.warnings = append(draft.warnings, &musterv1.Warning{Message: fmt.Sprintf(
			"during a rollout, changes of nodes and secrets alone are not staged: that of %s reaches all data planes at once", named(d.routine[0]))})
	}
	return d.checkMigrations()
}

func named(key resource.Key) string { return fmt.Sprintf("%s %q", resource.KindName(key.Kind), key.ID) }
