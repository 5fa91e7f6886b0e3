package admin

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/xds"
)

// beforeDeletion runs a function before each command that deletes a group.
type beforeDeletion struct {
	*fakeStore
	do func() error
}

func (s beforeDeletion) Apply(ctx context.Context, cmd *musterv1.Command) (state.Result, error) {
	if cmd.GetDeleteGroup() != nil {
		if err := s.do(); err != nil {
			return state.Result{}, err
		}
	}
	return s.fakeStore.Apply(ctx, cmd)
}

func (h *harness) forceDeletion(requestID string) (*musterv1.DeleteGroupResponse, error) {
	return h.admin.DeleteGroup(h.as(adminKey), &musterv1.DeleteGroupRequest{Group: "g", Force: true, RequestId: requestID})
}

func TestDeleteGroup_EmptiesBothSidesForAllOwners(t *testing.T) {
	h := history(t, plannedObjects, "global_rules: [{id: p.cors, labels: {muster/owner: p}, plugins: {cors: {}}}], settings: {charset: utf-8}")
	h.stored(starting(changesOf(t, "-route/b routes: [{id: c, uri: /c, upstream_id: u}]")...))
	var last *state.Group
	h.svc.cfg.Store = beforeDeletion{h.store, func() error { last = h.current(); return nil }}
	if _, err := h.forceDeletion(""); err != nil {
		t.Fatal(err)
	}
	if last.View().Len() != 0 || last.Rollout() != nil || last.Revision() != 4 {
		t.Errorf("before its deletion, the group had %d objects at r%d, and the rollout %v", last.View().Len(), last.Revision(), last.Rollout())
	}
}

func TestDeleteGroup_WaitsForConnectedDataPlanesAndNamesTheOthers(t *testing.T) {
	h := history(t, plannedObjects)
	h.fleet.Published("g", fleet.Version{Epoch: 1, Revision: 1})
	silent := &xds.Stream{ID: 1, Group: "g", Node: "silent"}
	h.fleet.Connected(silent)
	_, err := h.forceDeletion("")
	wantCode(t, err, codes.FailedPrecondition, ReasonRefused)
	wantText(t, err, "is empty but not deleted", "data plane silent")

	h.fleet.Disconnected(silent, nil)
	if resp, err := h.forceDeletion(""); err != nil || !slices.Equal(resp.GetOfflineDataPlanes(), []string{"silent"}) {
		t.Errorf("got %v, %v", resp, err)
	}
}

func TestDeleteGroup_WaitsForTheFirstReportOfARelay(t *testing.T) {
	h := history(t, plannedObjects)
	h.fleet.Published("g", fleet.Version{Epoch: 1, Revision: 1})
	h.fleet.MergePeerRelays("peer", []*musterv1.RelayState{{Id: "new", Connected: true}})
	h.svc.cfg.Refresh = func(context.Context) {
		if h.current().View().Len() == 0 {
			h.fleet.MergePeerRelays("peer", []*musterv1.RelayState{{Id: "new", Connected: true, Groups: []*musterv1.RelayedVersion{{Group: "g", Epoch: 1, Revision: 1}}}})
		}
	}
	_, err := h.forceDeletion("")
	wantText(t, err, "is empty but not deleted", "relay new")
}

func TestDeleteGroup_EmptiesAgainAfterAWrite(t *testing.T) {
	for writes, deleted := range map[int]bool{1: true, emptyAttempts: false} {
		h := history(t, plannedObjects)
		h.svc.cfg.Store = beforeDeletion{h.store, func() error {
			if writes--; writes >= 0 {
				h.storeChanges(put(serviceOf("late", "10.0.0.1")))
			}
			return nil
		}}
		_, err := h.forceDeletion("")
		if _, exists := h.store.State().Group("g"); exists == deleted || (err == nil) != deleted || (deleted && writes != -1) {
			t.Errorf("the group exists: %v, with %d writes left: %v", exists, writes, err)
		}
	}
}

func TestDeleteGroup_IsRepeatedAfterTheLeaderIsLost(t *testing.T) {
	h := history(t, plannedObjects)
	h.svc.cfg.Store = beforeDeletion{h.store, func() error { return raftstore.ErrNoLeader }}
	_, err := h.forceDeletion("once")
	wantCode(t, err, codes.Unavailable, ReasonNoLeader)
	h.svc.cfg.Store = h.store
	if _, err := h.forceDeletion("once"); err != nil {
		t.Fatal(err)
	}

	h.group("g")
	h.commit(put(serviceOf("new", "10.0.0.1")))
	if _, err := h.forceDeletion("once"); err != nil || h.current().View().Len() != 1 {
		t.Errorf("a late repetition has emptied the next group: %v", err)
	}
}

func TestDeleteGroup_RefusesBeforeItEmpties(t *testing.T) {
	h := history(t, plannedObjects)
	_, err := h.admin.DeleteGroup(h.as(adminKey), &musterv1.DeleteGroupRequest{Group: "g"})
	wantCode(t, err, codes.FailedPrecondition, ReasonGroupNotEmpty)
	if n := h.current().Revision(); n != 1 {
		t.Errorf("the group is at r%d", n)
	}
}
