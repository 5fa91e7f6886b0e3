package listing

import (
	"cmp"
	"maps"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// CountState counts a data plane. stopped applies to an offline one.
func CountState(c *musterv1.DataPlaneCounts, state musterv1.DataPlaneState, stopped bool) {
	switch state {
	case musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED:
		c.Synced++
	case musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED:
		c.Nacked++
	case musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE:
		c.Offline++
		if stopped {
			c.Stopped++
		}
	default:
		c.Stale++
	}
}

// Refusals counts the data planes that refuse each object.
type Refusals map[refused]*refusalTally

// refused is an object, or else an xDS resource.
type refused struct {
	group, typeURL, name string
	object               resource.Key
}

type refusalTally struct {
	*musterv1.RefusalCount
	last string // the data plane that was counted last
}

// Add counts a refusal. Those of one data plane must be added in a row.
func (rs Refusals) Add(group, dataPlane string, r *musterv1.Refusal) {
	key := refused{group: group, typeURL: r.GetTypeUrl(), name: r.GetResourceName()}
	if objects := r.GetObjects(); len(objects) > 0 {
		key = refused{group: group, object: resource.KeyFromProto(objects[0])}
	}
	t := rs[key]
	if t == nil {
		rs[key] = &refusalTally{&musterv1.RefusalCount{Group: group, Refusal: r, DataPlanes: 1}, dataPlane}
		return
	}
	if t.last != dataPlane {
		t.last = dataPlane
		t.DataPlanes++
	}
	if compareRefusals(r, t.GetRefusal()) < 0 { // the example must not depend on the order of the calls
		t.Refusal = r
	}
}

// Top returns the n most widely refused.
func (rs Refusals) Top(n int) []*musterv1.RefusalCount {
	all := slices.SortedFunc(maps.Values(rs), func(a, b *refusalTally) int {
		return cmp.Or(cmp.Compare(b.GetDataPlanes(), a.GetDataPlanes()), cmp.Compare(a.GetGroup(), b.GetGroup()), compareRefusals(a.GetRefusal(), b.GetRefusal()))
	})
	var top []*musterv1.RefusalCount
	for _, t := range all[:min(n, len(all))] {
		top = append(top, t.RefusalCount)
	}
	return top
}

// compareRefusals puts the first refusal of the newest revision first.
func compareRefusals(a, b *musterv1.Refusal) int {
	return cmp.Or(cmp.Compare(b.GetRevision(), a.GetRevision()), a.GetAt().AsTime().Compare(b.GetAt().AsTime()),
		cmp.Compare(a.GetResourceName(), b.GetResourceName()), cmp.Compare(a.GetTypeUrl(), b.GetTypeUrl()), cmp.Compare(a.GetDetail(), b.GetDetail()))
}
