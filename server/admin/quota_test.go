package admin

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestQuota_HoldsForConcurrentWritersAndAfterARestore(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.commit(put(serviceOf("first", "a.example.com")), put(routeOf("r", "first", "/")))
	quota := &musterv1.Quota{Objects: proto.Uint64(10), Bytes: proto.Uint64(1 << 20)}
	if _, err := h.svc.SetQuota(t.Context(), &musterv1.SetQuotaRequest{Group: "g", Quota: quota}); err != nil {
		t.Fatal(err)
	}
	h.commit(put(routeOf("r", "first", "/longer")))
	h.commit(del(musterv1.Kind_KIND_SERVICE, "first"), put(serviceOf("second", "a.example.com")))
	var writers sync.WaitGroup
	for i := range 30 {
		writers.Go(func() {
			_, _ = h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(serviceOf(fmt.Sprint("s", i), "a.example.com"))}})
		})
	}
	writers.Wait()
	restored, err := state.Restore(h.store.State().Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	for _, st := range []*state.State{h.store.State(), restored} {
		g, _ := st.Group("g")
		size := 0
		for e := range g.View().Entries() {
			size += proto.Size(e.Resource)
		}
		if g.View().Len() != 10 || g.Bytes() != uint64(size) || !proto.Equal(g.Meta().GetQuota(), quota) {
			t.Errorf("%d objects, %d bytes counted of %d, quota %v", g.View().Len(), g.Bytes(), size, g.Meta().GetQuota())
		}
	}
}

// An abort checks no quota, so the stable side must stay within it.
func TestQuota_HoldsForTheStableSideOfARollout(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.commit(put(serviceOf("a", "a.example.com")))
	if _, err := h.svc.SetQuota(t.Context(), &musterv1.SetQuotaRequest{Group: "g", Quota: &musterv1.Quota{Objects: proto.Uint64(1)}}); err != nil {
		t.Fatal(err)
	}
	_, err := h.svc.commit(t.Context(), &transaction{group: "g", command: func(*state.Group) (draft, error) {
		return draft{commit: &musterv1.CommitCommand{Changes: []*musterv1.Change{del(musterv1.Kind_KIND_SERVICE, "a")}, Rollout: &musterv1.RolloutTransition{
			Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{Percent: 5}}},
		}}}, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(serviceOf("b", "b.example.com"))}})
	if err == nil || !strings.Contains(err.Error(), "quota") {
		t.Errorf("a second object on the stable side: %v", err)
	}
}

func TestChangeRates(t *testing.T) {
	var rates changeRates
	began := time.Now()
	for i, c := range []struct {
		group    string
		at, wait time.Duration // seconds
	}{{"a", 0, 0}, {"a", 0, 0}, {"a", 0, 30}, {"b", 0, 0}, {"a", 29, 1}, {"a", 30, 0}, {"a", 30, 30}, {"a", 900, 0}, {"a", 900, 0}, {"a", 900, 30}} {
		if wait := rates.take(c.group, 2, began.Add(c.at*time.Second)); wait != c.wait*time.Second {
			t.Errorf("change %d waits %s", i, wait)
		}
	}
	if len(rates.full) != 1 {
		t.Errorf("idle groups are remembered: %v", rates.full)
	}
}
