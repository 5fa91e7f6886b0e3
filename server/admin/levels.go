package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
)

// fieldLevel names Group.level in an update mask.
const fieldLevel = "level"

// shown returns a copy of a stored group for a response: masked, and with its level, which is not stored while it is 2.
func shown(g *musterv1.Group) *musterv1.Group {
	g = proto.CloneOf(state.Masked(g))
	g.Level = uint32(level.OrOldest(g.GetLevel()))
	return g
}

// oldestServer is Config.OldestServer, which may be nil.
func (s *Service) oldestServer(ctx context.Context, need level.Level) (level.Level, string) {
	if s.cfg.OldestServer == nil {
		return level.Newest, ""
	}
	return s.cfg.OldestServer(ctx, need)
}

// requireServers refuses a request that needs a feature which a server of the cluster may lack.
func (s *Service) requireServers(ctx context.Context, f level.Feature, what string) error {
	return s.requireLevel(ctx, f.Level(), what)
}

func (s *Service) requireLevel(ctx context.Context, need level.Level, what string) error {
	if s.cfg.Outdated != nil {
		return s.cfg.Outdated(ctx)
	}
	if has, who := s.oldestServer(ctx, need); has < need {
		return fmt.Errorf("%w: %s needs level %s, but %s; upgrade or remove that server first", raftstore.ErrRefused, what, need, who)
	}
	return nil
}

// checkServers refuses objects that a server of the cluster would not understand. It would stop at
// them, or serve them without a guard.
func (s *Service) checkServers(ctx context.Context, changes []*musterv1.Change) error {
	has, _ := s.oldestServer(ctx, level.First)
	for _, c := range changes {
		put := c.GetPut()
		need := level.Of(put, has)
		if need == has {
			continue
		}
		if err := s.requireLevel(ctx, need, fmt.Sprintf("%s: %s", resource.KeyOf(put), (need-1).Lacks(put))); err != nil {
			return err
		}
		has = need
	}
	return nil
}

// checkSizeForServers refuses a command that a server of level 1 could not read.
func (s *Service) checkSizeForServers(ctx context.Context, cmd *musterv1.Command) error {
	const addedLater = 64 // the expected revision and mark
	if has, _ := s.oldestServer(ctx, level.First); has.Has(level.LargeTransactions) || proto.Size(cmd)+addedLater <= level.MaxCommitAtFirst {
		return nil
	}
	return s.requireServers(ctx, level.LargeTransactions, fmt.Sprintf("a transaction of more than %d MiB", level.MaxCommitAtFirst>>20))
}

// checkGroupLevel refuses objects above the group's level: the changed ones, or all when the level
// is lowered.
func checkGroupLevel(before, l level.Level, after state.Outcome) (problems resource.Problems) {
	group := fmt.Sprintf("group %q", after.Group.ID())
	check := func(e *state.Entry, stored bool) {
		p, lacks := l.GroupProblem(e.Resource, group)
		if !lacks {
			return
		}
		p.Hint = "remove it before you lower the level"
		if !stored {
			p.Hint = fmt.Sprintf("upgrade the group's data planes, then run `muster group update %s --level %s`", after.Group.ID(), level.OfGroup(e.Resource, l))
		}
		problems = append(problems, p)
	}
	if l < before {
		for e := range after.Group.View().Entries() {
			check(e, true)
		}
	}
	for _, c := range after.Changes {
		if c.After != nil {
			check(c.After, false)
		}
	}
	return problems
}

// oversizedByLevel refuses a raise after which a resource would be too large for data planes.
func oversizedByLevel(before state.View, raised *compile.Compiled) resource.Problems {
	problems := raised.Oversized()
	if len(problems) > 0 {
		if was, _, _ := compile.Full(before); len(was.Oversized()) >= len(problems) {
			return nil
		}
	}
	return problems
}

// levelOfNewGroup returns the level that a group is created with: the requested one, else the lowest
// of the existing groups, else the newest that all servers have. Older groups are a sign of older
// data planes.
func (s *Service) levelOfNewGroup(ctx context.Context, requested uint32) (level.Level, error) {
	if requested != 0 {
		return level.Level(requested), s.checkRequestedLevel(ctx, level.Level(requested))
	}
	st, err := s.read(ctx, false)
	if err != nil {
		return 0, err
	}
	l := level.Newest
	for g := range st.Groups() {
		l = min(l, g.View().Level())
	}
	if l > level.Oldest {
		servers, _ := s.oldestServer(ctx, l)
		l = max(level.Oldest, min(l, servers))
	}
	return l, nil
}

func (s *Service) checkRequestedLevel(ctx context.Context, l level.Level) error {
	if err := checkLevelRange(l); err != nil || l == level.Oldest { // stored as in groups without a level
		return underGroup(err)
	}
	return s.requireLevel(ctx, l, "group.level")
}

func checkLevelRange(l level.Level) error {
	if l < level.Oldest || l > level.Newest {
		return &state.InvalidError{Field: fieldLevel, Reason: fmt.Sprintf("must be %s to %s", level.Oldest, level.Newest)}
	}
	return nil
}

// setLevel changes the level of a group, as a revision.
func (s *Service) setLevel(ctx context.Context, req *musterv1.UpdateGroupRequest) error {
	if len(req.GetUpdateMask()) > 1 { // the two kinds of change cannot be one log entry
		return underGroup(&state.InvalidError{Field: fieldLevel, Reason: "cannot be changed together with other fields; make two updates"})
	}
	g, err := s.readGroup(ctx, req.GetGroup().GetId(), false)
	if err != nil {
		return err
	}
	l := level.Level(req.GetGroup().GetLevel())
	if l == g.View().Level() {
		return nil
	}
	if err := s.checkLevelChange(ctx, g, req); err != nil {
		if _, older := errors.AsType[*olderPlanesError](err); older {
			if parts := checkBodyFilters(g, req); parts != nil { // force overrides both, so the caller must know of both
				return fmt.Errorf("%w. Also, %s", err, parts.Error())
			}
		}
		return err
	}
	resp, err := s.write(ctx, levelTransaction(ctx, req))
	auth.NoteChange(ctx, auth.Change{Group: g.ID(), Revision: resp.GetRevision(), Objects: "level " + l.String()})
	return err
}

// checkLevelChange refuses a level for reasons other than the group's objects, which the transaction checks.
func (s *Service) checkLevelChange(ctx context.Context, g *state.Group, req *musterv1.UpdateGroupRequest) error {
	l := level.Level(req.GetGroup().GetLevel())
	if err := s.checkRequestedLevel(ctx, l); err != nil {
		return err
	}
	if err := s.requireServers(ctx, level.GroupLevels, "a change of group.level"); err != nil {
		return err
	}
	if l < g.View().Level() {
		if err := s.checkDefaultPlan(ctx, g.Meta().GetRollout(), l); err != nil {
			return err
		}
	}
	if l > g.View().Level() && !req.GetForce() {
		s.cfg.Refresh(ctx)
		planes := s.planesOf(g, fleet.ListOptions{})
		if older := olderThan(l, planes, s.relaysOf(g)); older != "" {
			return &olderPlanesError{group: g.ID(), level: l, older: older}
		}
		return checkSeparateSSLs(g.Candidate(), l, planes)
	}
	return nil
}

// checkSeparateSSLs refuses a raise after which Envoys before 1.40 would reject a listener with TLS. They usually have a
// connection manager for each ssl, so their listener is larger than the compiled one.
func checkSeparateSSLs(g *state.Group, l level.Level, planes []*musterv1.DataPlane) error {
	var envoys []string
	for _, dp := range planes {
		if node.KeepsRefusedUploads(dp.GetUserAgent()) {
			envoys = append(envoys, dp.GetId())
		}
	}
	if len(envoys) == 0 {
		return nil
	}
	outcome, err := state.Preview(g, &musterv1.CommitCommand{Group: g.ID(), Level: uint32(l)}, "", g.Meta().GetUpdatedAt())
	if err != nil {
		return err
	}
	// What is too large for every data plane is refused by the transaction, with or without force.
	if raised, _, _ := compile.Full(outcome.Group.View()); raised.FitsSeparateSSLs() || len(raised.Oversized()) > 0 {
		return nil
	}
	if was, _, _ := compile.Full(g.View()); !was.FitsSeparateSSLs() {
		return nil
	}
	older := fmt.Sprintf("Envoys before 1.40 (%s), whose listener https would be too large with a connection manager for each ssl", some(envoys))
	return &olderPlanesError{group: g.ID(), level: l, older: older}
}

// levelTransaction needs no request id: setting a level twice changes nothing.
func levelTransaction(ctx context.Context, req *musterv1.UpdateGroupRequest) *transaction {
	l := req.GetGroup().GetLevel()
	return &transaction{
		group: req.GetGroup().GetId(), editsAll: editsAllGroups(ctx),
		forward: &musterv1.WriteRequest{Write: &musterv1.WriteRequest_SetLevel{SetLevel: req}},
		command: func(g *state.Group) (draft, error) {
			return draft{commit: &musterv1.CommitCommand{Level: l, Message: fmt.Sprintf("set level %d", l)}}, checkBodyFilters(g, req)
		},
	}
}

// checkBodyFilters refuses a raise, without force, after which stored code would change the parts of a body one by one.
func checkBodyFilters(g *state.Group, req *musterv1.UpdateGroupRequest) error {
	if req.GetForce() || g.View().Level().Has(level.BodyFilterParts) || !level.Level(req.GetGroup().GetLevel()).Has(level.BodyFilterParts) {
		return nil
	}
	problems := compile.PartRewrites(g.View())
	if g.Rollout() != nil {
		problems = append(problems, slices.DeleteFunc(compile.PartRewrites(g.Stable().View()), func(p resource.Problem) bool {
			return slices.ContainsFunc(problems, func(staged resource.Problem) bool { return staged.Object == p.Object })
		})...)
	}
	for i := range problems {
		problems[i].Hint += "; to raise the level with this code, pass --force"
	}
	if len(problems) == 0 {
		return nil
	}
	return &bodyFiltersError{g.ID(), violationsOf(problems, nil)}
}

// bodyFiltersError is the refusal of checkBodyFilters.
type bodyFiltersError struct {
	group      string
	violations []violation
}

func (e *bodyFiltersError) Error() string {
	first := e.violations[0]
	text := fmt.Sprintf("group %q has code that may need whole bodies: %s: %s (%s)", e.group, first.field, first.message, first.hint)
	if len(e.violations) > 1 {
		text += "; --dry-run lists more such code"
	}
	return text
}

// olderPlanesError refuses to raise a level, without force, above that of known data planes.
type olderPlanesError struct {
	group string
	level level.Level
	older string
}

func (e *olderPlanesError) Error() string {
	return fmt.Sprintf("level %s of group %q is too new for %s; upgrade them first", e.level, e.group, e.older)
}
