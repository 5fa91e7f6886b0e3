package admin

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
)

// A data plane keeps what it has when its group is unknown, since the servers may have lost their data. So a deletion first empties
// the group. Each step leaves an ordinary group, and a repeated request continues from there at any server.

const (
	// defaultEmptyTimeout is how long a deletion waits for acknowledgements.
	defaultEmptyTimeout = 30 * time.Second
	// emptyAttempts bounds how often it empties a group that others write to.
	emptyAttempts = 5
	// relayInterval is the pause between two looks at the group's relays.
	relayInterval = 100 * time.Millisecond
	// firstReport is how long a relay or agent that has just got the group may take to report that, through the relays above it.
	firstReport = time.Second
)

// DeleteGroup implements AdminService.
func (s *Service) DeleteGroup(ctx context.Context, req *musterv1.DeleteGroupRequest) (*musterv1.DeleteGroupResponse, error) {
	resp, err := s.deleteGroup(ctx, req)
	return resp, toStatus(err)
}

func (s *Service) deleteGroup(ctx context.Context, req *musterv1.DeleteGroupRequest) (*musterv1.DeleteGroupResponse, error) {
	if req.GetGroup() == "" {
		return nil, requiredField("group")
	}
	var first *state.Group
	for range emptyAttempts {
		st, err := s.read(ctx, false)
		if err != nil {
			return nil, err
		}
		deletion := &musterv1.DeleteGroupCommand{Id: req.GetGroup()}
		cmd := s.command(ctx, req.GetRequestId())
		cmd.Command = &musterv1.Command_DeleteGroup{DeleteGroup: deletion}
		g, exists := st.Group(req.GetGroup())
		if exists {
			deletion.Id = g.ID()
		}
		// A repeated request must not empty a later group with the same id.
		if answer, known := st.Replay(cmd); known {
			return &musterv1.DeleteGroupResponse{}, answer.Err
		}
		if !exists || (first != nil && !g.ExistsSince().Equal(first.ExistsSince())) {
			return nil, &state.NotFoundError{Group: req.GetGroup()}
		}
		if first == nil {
			first = g
			auth.NoteChange(ctx, deletionOf(g))
		}
		if err := s.checkDeletion(ctx, g, req.GetForce()); err != nil {
			return nil, err
		}
		resp, err := s.stopServing(ctx, g)
		if err == nil {
			// Without force, the state machine refuses the command if somebody has written since.
			deletion.Force = req.GetForce() && g.Meta().GetTemplate() != ""
			cmd.Time = s.command(ctx, "").GetTime()
			_, err = s.apply(ctx, cmd)
		}
		if _, overtaken := errors.AsType[*state.RevisionConflict](err); !overtaken && !errors.Is(err, state.ErrGroupNotEmpty) {
			return resp, err
		}
	}
	return nil, fmt.Errorf("%w: group %q is not deleted, because somebody keeps writing to it; stop that writer or revoke its key, and repeat the deletion",
		raftstore.ErrRefused, req.GetGroup())
}

// checkDeletion has every refusal that must come before the group is emptied.
func (s *Service) checkDeletion(ctx context.Context, g *state.Group, force bool) error {
	if err := checkTemplateEditor(g.Meta(), editsAllGroups(ctx)); err != nil {
		return err
	}
	if err := checkDeleter(ctx, g); err != nil {
		return err
	}
	// Without the reports of the other servers, their data planes would be missed.
	if s.cfg.WaitReady != nil && !s.cfg.WaitReady(ctx) {
		return raftstore.ErrNotReady
	}
	s.cfg.Refresh(ctx)
	if force {
		return nil
	}
	if n := s.cfg.Fleet.Live(g.ID()); n > 0 {
		return &dataPlanesError{group: g.ID(), n: n}
	}
	if n := max(g.View().Len(), g.Stable().View().Len()); n > 0 {
		return fmt.Errorf("group %q: %d resources: %w", g.ID(), n, state.ErrGroupNotEmpty)
	}
	return nil
}

// stopServing empties a group, waits until its connected data planes and relays have that revision, and names the others.
func (s *Service) stopServing(ctx context.Context, g *state.Group) (*musterv1.DeleteGroupResponse, error) {
	resp := &musterv1.DeleteGroupResponse{}
	_, written := g.RevisionInfo(g.Revision())
	if g.Meta().GetTemplate() != "" || (!written && g.View().Len() == 0) { // no data plane has objects of it
		return resp, nil
	}
	revision, err := s.empty(ctx, g)
	if err != nil {
		return nil, err
	}
	if s.cfg.Fleet.HasRelayWithout(g.ID()) && sleep.For(ctx, firstReport) {
		s.cfg.Refresh(ctx)
	}
	empty := fleet.Version{Epoch: g.Epoch(), Revision: revision}
	if err := s.awaitEmpty(ctx, g.ID(), empty); err != nil {
		return nil, err
	}
	for _, dp := range s.cfg.Fleet.List(g.ID(), fleet.ListOptions{}) {
		offline := dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
		if offline && (fleet.Version{Epoch: dp.GetEpoch(), Revision: dp.GetRevision()}).Less(empty) {
			resp.OfflineDataPlanes = append(resp.OfflineDataPlanes, dp.GetId())
		}
	}
	for _, r := range s.cfg.Fleet.Relays(g.ID()) {
		if !r.GetConnected() && !r.GetAgent() && servesBefore(r, empty) {
			resp.OfflineRelays = append(resp.OfflineRelays, r.GetId())
		}
	}
	return resp, nil
}

// empty deletes the objects of all owners on both sides of a rollout, and returns the revision without objects. Nothing needs validation
// or may refuse that, so the command does not pass through the leader's pipeline.
func (s *Service) empty(ctx context.Context, g *state.Group) (revision uint64, _ error) {
	commit := &musterv1.CommitCommand{
		Group: g.ID(), Message: "empty the group before its deletion", Mark: 1 + rand.Uint64N(math.MaxUint64),
		ExpectedRevision: new(g.Revision()), JudgedOn: new(g.Mark()),
	}
	listed := map[resource.Key]bool{}
	for _, side := range []state.View{g.View(), g.Stable().View()} {
		for e := range side.Entries() {
			if !listed[e.Key] {
				listed[e.Key], commit.Changes = true, append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: e.Key.Proto()}})
			}
		}
	}
	if len(listed) == 0 {
		return g.Revision(), nil
	}
	if r := g.Rollout(); r != nil {
		commit.Rollout = &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, Id: r.GetId(), Step: r.GetStep()}
	}
	if compiled := s.cfg.Compiler.Compiled(g.ID()); compiled != nil { // see errLeavesShards
		commit.KeyShards = compiled.HasKeyShards()
	}
	if err := s.pauseController(ctx, g); err != nil {
		return 0, err
	}
	cmd := s.command(ctx, "")
	cmd.Command = &musterv1.Command_Commit{Commit: commit}
	res, err := s.apply(ctx, cmd)
	if errors.Is(err, raftstore.ErrUnknown) { // the caller may simply repeat its request
		err = fmt.Errorf("%w: group %q may have been emptied, and is not deleted yet", raftstore.ErrNotReady, g.ID())
	}
	return res.Commit.GetRevision(), err
}

// pauseController keeps the controller of a group from writing its objects again.
func (s *Service) pauseController(ctx context.Context, g *state.Group) error {
	if by := g.Meta().GetManagedBy(); by == "" || by == state.ManagedManually {
		return nil
	}
	cmd := s.command(ctx, "")
	cmd.Command = &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{
		Group: &musterv1.Group{Id: g.ID(), ManagedBy: new(state.ManagedManually)}, Fields: []string{state.FieldManagedBy},
	}}
	_, err := s.apply(ctx, cmd)
	return err
}

// awaitEmpty waits for the connected data planes and relays. It fails if one is late, because nothing could reach it after the deletion.
func (s *Service) awaitEmpty(ctx context.Context, group string, empty fleet.Version) error {
	timeout := s.emptyTimeout
	if deadline, ok := ctx.Deadline(); ok { // leave time for the response
		timeout = min(timeout, time.Until(deadline)*3/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(s.draining, cancel)()
	var late []string
	if len(s.cfg.Fleet.List(group, fleet.ListOptions{})) > 0 {
		err := s.cfg.Fleet.Wait(ctx, group, fleet.WaitSpec{Version: empty, Percent: 100}, func(*musterv1.WaitResponse) error { return nil })
		_, timedOut := errors.AsType[*fleet.NotReachedError](err)
		if err != nil && !timedOut {
			return err
		}
		if timedOut {
			late = s.lateDataPlanes(group, empty)
		}
	}
	for len(s.lateRelays(group, empty)) > 0 && sleep.For(ctx, relayInterval) {
		s.cfg.Refresh(ctx)
	}
	switch late = append(late, s.lateRelays(group, empty)...); {
	case len(late) == 0:
		return nil
	case s.draining.Err() != nil:
		return errStopping
	}
	remedy := "repeat the deletion, if necessary after you have stopped them or revoked their certificates"
	if why := s.cfg.Compiler.Withheld(group); why != "" {
		remedy = "the revision is withheld: " + why
	}
	return fmt.Errorf("%w: group %q is empty but not deleted, because %s did not acknowledge that in time; %s", raftstore.ErrRefused, group, some(late), remedy)
}

// lateDataPlanes names the connected data planes that still serve objects. A wait also expects those of a server that has just
// restarted, but if they stay away they are offline like any other.
func (s *Service) lateDataPlanes(group string, empty fleet.Version) (late []string) {
	for _, dp := range s.cfg.Fleet.List(group, fleet.ListOptions{}) {
		behind := (fleet.Version{Epoch: dp.GetEpoch(), Revision: dp.GetRevision()}).Less(empty) || len(dp.GetRefusals()) > 0
		if behind && dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			late = append(late, "data plane "+dp.GetId())
		}
	}
	return late
}

// lateRelays names the connected relays and agents that still serve objects.
func (s *Service) lateRelays(group string, empty fleet.Version) (names []string) {
	for _, r := range s.cfg.Fleet.Relays(group) {
		if r.GetConnected() && servesBefore(r, empty) {
			names = append(names, "relay "+r.GetId())
		}
	}
	return names
}

func servesBefore(r *musterv1.Relay, v fleet.Version) bool {
	return r.GetServedRevision() != 0 && (fleet.Version{Epoch: r.GetServedEpoch(), Revision: r.GetServedRevision()}).Less(v)
}
