package admin

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server/fleet"
)

func TestGroup_MinDataPlanes(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.fleet.Published("g", fleet.Version{Epoch: 1})
	update := func(g *musterv1.Group, mask ...string) error {
		_, err := h.admin.UpdateGroup(h.as(adminKey), &musterv1.UpdateGroupRequest{Group: g, UpdateMask: mask})
		return err
	}
	if err := update(&musterv1.Group{Id: "g", MinDataPlanes: 2}, "min_data_planes"); err != nil {
		t.Fatal(err)
	}
	if err := update(&musterv1.Group{Id: "g", Description: "an older client replaces all fields"}); err != nil {
		t.Fatal(err)
	}
	list, err := h.svc.ListDataPlanes(t.Context(), &musterv1.ListDataPlanesRequest{Group: "g"})
	if want := (&musterv1.Shortfall{Group: "g", MinDataPlanes: 2}); err != nil || len(list.GetShortfalls()) != 1 || !proto.Equal(list.GetShortfalls()[0], want) {
		t.Errorf("list: %v, %v", list, err)
	}
	stream, err := h.dps.Wait(h.as(adminKey), &musterv1.WaitRequest{Group: "g", MinDataPlanes: proto.Uint32(0)})
	if err != nil {
		t.Fatal(err)
	}
	if first, err := stream.Recv(); err != nil || first.GetDone() || first.GetMinDataPlanes() != 2 {
		t.Errorf("a wait without a minimum of its own: %v, %v", first, err)
	}
}

type checkedStore struct {
	Store
	behind   bool
	diverged error
}

func (s checkedStore) Behind() bool    { return s.behind }
func (s checkedStore) Diverged() error { return s.diverged }

func TestListDataPlanes_FailsAtAServerThatIsNotCurrent(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	for _, req := range []*musterv1.ListDataPlanesRequest{{Group: "g"}, {AllGroups: true}} {
		for _, store := range []checkedStore{{Store: h.store, behind: true}, {Store: h.store, diverged: raftstore.ErrNotReady}} {
			h.svc.cfg.Store = store
			_, err := h.svc.ListDataPlanes(t.Context(), req)
			wantCode(t, err, codes.Unavailable, ReasonNotReady)
		}
		h.svc.cfg.Store = checkedStore{Store: h.store}
		if _, err := h.svc.ListDataPlanes(t.Context(), req); err != nil {
			t.Error(err)
		}
	}
}
