package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/upgrade"
)

// This file has the upgrade check's rules for the write path.

// ErrWithheld says that a group was not raised because of its changes. Only a write or its label can end that.
var ErrWithheld = errors.New("the upgrade check withholds the group")

// RaiseGroup gives a group [state.GroupLevel] and marks it as upgraded, with a revision and an audit record. Only the leader can.
func (s *Service) RaiseGroup(ctx context.Context, group string) error {
	caller := auth.Identity{Name: secretsAuthor}
	ctx, cancel := context.WithTimeout(auth.WithIdentity(ctx, caller), raiseTimeout)
	defer cancel()
	var message string
	resp, err := s.commit(ctx, &transaction{
		group: group, counted: true, editsAll: true,
		command: func(g *state.Group) (draft, error) {
			message = "upgrade to " + release.Current.String()
			if upgrade.IsOld(g) {
				message += fmt.Sprintf(" from level %d", g.Level())
			}
			return raiseOf(g, &musterv1.CommitCommand{Message: message, UpgradedTo: uint32(release.Current)}, upgrade.Changes.Withhold)
		},
	})
	if err == nil && s.cfg.Audit != nil {
		s.cfg.Audit(ctx, auth.Record{
			Call:   auth.Call{Caller: caller, Method: musterv1.AdminService_UpdateGroup_FullMethodName},
			Change: &auth.Change{Group: group, Revision: resp.GetRevision(), Objects: message},
		})
	}
	return err
}

// raiseTimeout leaves time to compile the largest group.
const raiseTimeout = 12 * commitTimeout

// raiseOf completes the command that raises a group, unless the group's changes forbid that.
func raiseOf(g *state.Group, commit *musterv1.CommitCommand, forbid func(upgrade.Changes, *state.Group) bool) (draft, error) {
	compiled, _, _ := compile.Full(g.View())
	if changes := upgrade.Check(g, upgrade.Compilations{g.View(): compiled}); forbid(changes, g) {
		return draft{}, fmt.Errorf("%w: %w: %s", raftstore.ErrRefused, ErrWithheld, changes.Why())
	}
	commit.Level = state.GroupLevel
	return draft{commit: commit, keyShards: compiled.HasKeyShards() && g.Rollout() == nil}, nil
}

// checkUpgrade applies the upgrade check to the outcome of a write. A write that would add a change to a group that is published
// marks the group instead, because its author has this release's behaviour in mind.
func (s *Service) checkUpgrade(ctx context.Context, e *evaluation) error {
	before, after := e.before, e.outcome.Group
	if e.restores != 0 {
		if err := e.refuse(upgrade.CheckRestored(before, after, e.restores)); err != nil {
			return err
		}
	}
	changes := s.cfg.Compiler.UpgradeChanges(after, upgrade.Compilations{after.View(): e.compiled})
	if len(changes) == 0 {
		return nil
	}
	if !upgrade.IsOld(after) && !changes.Block() {
		if earlier := s.cfg.Compiler.UpgradeChanges(before, nil); !earlier.Withhold(before) && changes.Exceed(earlier) && s.cfg.CheckServers(ctx, release.Current) == nil {
			e.commit.UpgradedTo = uint32(release.Current)
			return nil
		}
	}
	if changes.Withhold(after) {
		e.warnings = append(e.warnings, &musterv1.Warning{
			Message: fmt.Sprintf("servers of %s withhold group %s, and its data planes keep what they have: %s", release.Current, after.ID(), changes.Why()),
			Hint:    "see " + manual.URL("docs/operate/upgrade.md#the-upgrade-check"),
		})
	}
	return nil
}

// withheld returns why this server does not serve a state of a group, or will not; empty if there is no such reason.
func (s *Service) withheld(g *state.Group) string {
	if changes := s.cfg.Compiler.UnreportedChanges(g); changes.Withhold(g) {
		return changes.Why()
	}
	return s.cfg.Compiler.Withheld(g.ID())
}

// markOfNewGroup returns the release to which a new group counts as upgraded. It is 0 while a mark would end a way back:
// the cluster has groups, and the previous release can read them.
func (s *Service) markOfNewGroup(ctx context.Context, st *state.State) uint32 {
	hasWayBack := st.Release() < release.Current && st.HasGroups()
	if hasWayBack || s.cfg.CheckServers(ctx, release.Current) != nil {
		return 0
	}
	return uint32(release.Current)
}

// wayBackWarning is for the first write that needs this release.
func wayBackWarning() *musterv1.Warning {
	return &musterv1.Warning{
		Message: fmt.Sprintf("this is the cluster's first write that needs %s, so %s can no longer read its data", release.Current, release.Previous),
		Hint:    "to go back, restore the backup from before the upgrade; see " + manual.URL("docs/operate/upgrade.md#going-back"),
	}
}
