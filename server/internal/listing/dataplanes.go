package listing

import (
	"cmp"
	"math"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxFacetRefusals bounds the refusals in facets.
const maxFacetRefusals = 100

// DataPlanes applies the filters, order, page and form of a request to a response, whose data planes are
// in the order of group and id. committed returns when a group's current revision was committed, or the
// zero time. The only error is ErrToken.
func DataPlanes(req *musterv1.ListDataPlanesRequest, resp *musterv1.ListDataPlanesResponse, committed func(group string) time.Time) (err error) {
	planes, facets := filter(req, resp.GetDataPlanes())
	if req.GetFacets() {
		resp.Facets = facets
	}
	resp.Total = uint32(len(planes))
	if req.GetCompact() || req.GetPageSize() > 0 { // there are as many agents as data planes
		resp.Relays = slices.DeleteFunc(resp.GetRelays(), (*musterv1.Relay).GetAgent)
	}
	if req.GetCompact() {
		resp.DataPlanes, resp.Blocks = nil, blocks(planes, committed)
		return nil
	}
	key := func(dp *musterv1.DataPlane) string { return dp.GetGroup() + "\x00" + dp.GetId() }
	if byID := key; req.GetWorstFirst() {
		slices.SortStableFunc(planes, func(a, b *musterv1.DataPlane) int { return cmp.Compare(rank(a), rank(b)) })
		key = func(dp *musterv1.DataPlane) string { return rank(dp) + byID(dp) }
	}
	resp.DataPlanes, resp.NextPageToken, err = Page(planes, key, req.GetPageSize(), req.GetPageToken())
	return err
}

// rank is lower for a worse state.
func rank(dp *musterv1.DataPlane) string {
	switch dp.GetState() {
	case musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED:
		return "0"
	case musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE:
		return "2"
	case musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED:
		return "3"
	default:
		return "1"
	}
}

// relayOf returns the nearest relay of a data plane that is not its agent.
func relayOf(dp *musterv1.DataPlane) string {
	last := len(dp.GetHops()) - 1
	if dp.GetAgent() {
		last--
	}
	if last < 0 {
		return ""
	}
	return dp.GetHops()[last].GetRelay()
}

func filter(req *musterv1.ListDataPlanesRequest, all []*musterv1.DataPlane) (matching []*musterv1.DataPlane, facets *musterv1.DataPlaneFacets) {
	facets = &musterv1.DataPlaneFacets{States: &musterv1.DataPlaneCounts{}, Relays: map[string]uint32{}, Versions: map[string]uint32{}}
	search, refusals := NewSearch(req.GetSearch()), Refusals{}
	states := slices.Compact(slices.Sorted(slices.Values(req.GetStates())))
	for _, dp := range all {
		if !search.DataPlane(dp) {
			continue
		}
		_, state := slices.BinarySearch(states, dp.GetState())
		state = state || len(states) == 0
		relay := req.Relay == nil || req.GetRelay() == relayOf(dp)
		version := req.GetVersion() == "" || req.GetVersion() == dp.GetUserAgent()
		if relay && version {
			CountState(facets.States, dp.GetState(), dp.GetOfflineReason() == musterv1.OfflineReason_OFFLINE_REASON_STOPPED)
		}
		if state && version {
			facets.Relays[relayOf(dp)]++
		}
		if state && relay {
			facets.Versions[dp.GetUserAgent()]++
		}
		if !state || !relay || !version {
			continue
		}
		matching = append(matching, dp)
		if req.GetFacets() && dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED {
			for _, r := range dp.GetRefusals() {
				refusals.Add(dp.GetGroup(), dp.GetId(), r)
			}
		}
	}
	facets.Refusals = refusals.Top(maxFacetRefusals)
	return matching, facets
}

func blocks(planes []*musterv1.DataPlane, committed func(group string) time.Time) []*musterv1.DataPlaneBlock {
	byBlock := func(a, b *musterv1.DataPlane) int {
		return cmp.Or(cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(relayOf(a), relayOf(b)), cmp.Compare(a.GetServer(), b.GetServer()))
	}
	slices.SortStableFunc(planes, byBlock)
	var out []*musterv1.DataPlaneBlock
	for len(planes) > 0 {
		first := planes[0]
		block := &musterv1.DataPlaneBlock{Group: first.GetGroup(), Relay: relayOf(first), Server: first.GetServer()}
		at := committed(first.GetGroup())
		var states []byte
		for ; len(planes) > 0 && byBlock(first, planes[0]) == 0; planes = planes[1:] {
			block.Ids = append(block.Ids, planes[0].GetId())
			block.AckedAfterMs = append(block.AckedAfterMs, ackedAfter(planes[0], at))
			states = append(states, '0'+byte(planes[0].GetState()))
		}
		block.States = string(states)
		out = append(out, block)
	}
	return out
}

// ackedAfter returns DataPlaneBlock.acked_after_ms.
func ackedAfter(dp *musterv1.DataPlane, committed time.Time) int32 {
	if dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED || dp.GetAckedAt() == nil ||
		committed.IsZero() || dp.GetConnectedAt().AsTime().After(committed) {
		return -1
	}
	return int32(min(max(dp.GetAckedAt().AsTime().Sub(committed).Milliseconds(), 0), math.MaxInt32)) // clocks differ
}
