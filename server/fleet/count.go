package fleet

import (
	"cmp"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// A wait counts most reported data planes without visiting them: their rosters hold them in bit sets by syncState. It
// visits those that are connected here, offline, refusing, without a number, or reported by several sources.

// syncState is what decides whether a connected data plane without refusals has reached a version.
type syncState struct {
	acked, newest Version
	startedUp     bool
}

func (p *plane) syncState() syncState { return syncState{p.acked, p.newest(), p.startedUp()} }

func (s syncState) reached(target Version, g *group) bool {
	return s.startedUp && !s.acked.Less(target) && g.versionExists(s.newest)
}

// census is the part of a reported roster that waits read.
type census struct {
	bySyncState map[syncState]bitset // disjoint and not empty; together they have all members
	envoys      bitset
	byID        []uint16 // the places, in the order of the ids
}

func (ro *roster) searchID(id string) int {
	i, _ := slices.BinarySearchFunc(ro.byID, id, func(place uint16, id string) int { return cmp.Compare(ro.planes[int(place)].id, id) })
	return i
}

// countIn adds a new member to the census.
func (ro *roster) countIn(p *plane) {
	ro.byID = slices.Insert(ro.byID, ro.searchID(p.id), uint16(p.place))
	if isEnvoy(p.info.UserAgent) {
		ro.envoys.add(p.place)
	}
	var member bitset
	member.add(p.place)
	ro.addMembers(p.syncState(), member)
}

// countOut removes a member, which has caught up, from the census.
func (ro *roster) countOut(p *plane) {
	i := ro.searchID(p.id)
	ro.byID = slices.Delete(ro.byID, i, i+1)
	ro.envoys.remove(p.place)
	s := p.syncState()
	ro.bySyncState[s].remove(p.place)
	if ro.bySyncState[s].empty() {
		delete(ro.bySyncState, s)
	}
}

// countBatch gives the members of a new batch its syncState.
func (ro *roster) countBatch(c *batch) {
	for s, members := range ro.bySyncState {
		members.removeAll(c.members)
		if members.empty() {
			delete(ro.bySyncState, s)
		}
	}
	others := slices.Clone(c.members)
	others.removeAll(ro.envoys)
	ro.addMembers(syncState{c.state.acked, c.state.newest(), coversAll(c.state.lastTypes, true)}, c.members.intersection(ro.envoys))
	ro.addMembers(syncState{c.state.acked, c.state.newest(), coversAll(c.state.lastTypes, false)}, others)
}

// addMembers records the syncState of members that have none.
func (ro *roster) addMembers(s syncState, members bitset) {
	if !members.empty() {
		ro.bySyncState[s] = ro.bySyncState[s].union(members)
	}
}

// addReport records a data plane that a relay or another server reports.
func (g *group) addReport(p *plane) {
	at := len(g.reports[p.id])
	if p.relayStream != 0 {
		at = 0
	}
	g.setReports(p.id, slices.Insert(g.reports[p.id], at, p))
}

// removeReport is the inverse of addReport. p may be nil, or a data plane that is not reported.
func (g *group) removeReport(p *plane) {
	if p != nil {
		g.unenroll(p)
		g.setReports(p.id, slices.DeleteFunc(g.reports[p.id], func(o *plane) bool { return o == p }))
	}
}

func (g *group) setReports(id string, reports []*plane) {
	g.reports[id] = reports
	if len(reports) == 0 {
		delete(g.reports, id)
	}
	if len(reports) > 1 || (len(reports) == 1 && (reports[0].roster == nil || len(reports[0].refusals) > 0)) {
		g.irregular[id] = struct{}{}
	} else {
		delete(g.irregular, id)
	}
}

// tally is one check of a wait.
type tally struct {
	g        *group
	target   Version
	rejected rejections
	now      time.Time

	resp    *musterv1.WaitResponse
	live    uint32
	missing []*plane // the first missingLimit
	sample  []string
}

// progress counts the data planes. sample has the ids of some missing ones. It follows the random order
// of maps, so most others acknowledge before the last of them does.
func (g *group) progress(spec WaitSpec, rejected rejections, now time.Time) (_ *musterv1.WaitResponse, sample []string, dropped bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	resp := &musterv1.WaitResponse{Revision: spec.Version.Revision, MinDataPlanes: spec.Min}
	t := &tally{g: g, target: spec.Version, rejected: rejected, now: now, resp: resp}
	visited := map[*roster]bitset{}
	visit := func(own *plane, reports []*plane) {
		t.addPlane(preferred(own, reports))
		for _, p := range reports {
			if p.roster != nil {
				places := visited[p.roster]
				places.add(p.place)
				visited[p.roster] = places
			}
		}
	}
	for id, p := range g.planes {
		visit(p, g.reports[id])
	}
	for id := range g.irregular {
		if g.planes[id] == nil {
			visit(nil, g.reports[id])
		}
	}
	for _, ro := range g.reported {
		t.addRoster(ro, visited[ro])
	}
	resp.Done = t.live >= spec.Min && uint64(resp.Acked)*100 >= uint64(resp.Connected)*uint64(spec.Percent)
	for _, p := range t.missing {
		p.catchUp()
		resp.Missing = append(resp.Missing, p.message(g, now, ListOptions{}))
	}
	return resp, t.sample, g.dropped
}

// visits returns how many data planes and rosters progress visits.
func (g *group) visits() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.planes) + len(g.irregular) + len(g.reported)
}

func (t *tally) addPlane(p *plane) {
	if p.live() {
		t.live++
	} else if !p.awaited(t.now) || !p.acked.Less(t.target) {
		if p.offlineReason(t.g, t.rejected) == reasonStopped {
			t.resp.Stopped++
		} else {
			t.resp.Offline++
		}
		return
	}
	t.resp.Connected++
	if p.reached(t.target, t.g) {
		t.resp.Acked++
		if len(p.refusals) > 0 {
			t.resp.AckedRefusing++
		}
		return
	}
	t.listMissing(p)
	if len(t.sample) < missingLimit {
		t.sample = append(t.sample, p.id)
	}
	if p.refusesContentOf(t.target) {
		t.resp.Refused++
	}
}

// addRoster counts the members of a reported roster that were not visited.
func (t *tally) addRoster(ro *roster, visited bitset) {
	var missing bitset
	for s, members := range ro.bySyncState {
		if !s.reached(t.target, t.g) {
			missing = missing.union(members)
		}
	}
	missing.removeAll(visited)
	n := uint32(len(ro.planes) - visited.len())
	t.live, t.resp.Connected, t.resp.Acked = t.live+n, t.resp.Connected+n, t.resp.Acked+n-uint32(missing.len())
	if missing.empty() {
		return
	}
	for _, place := range ro.byID {
		if missing.has(int(place)) && !t.listMissing(ro.planes[int(place)]) {
			break
		}
	}
	// The members of a roster tend to acknowledge together, so the rosters share the sample evenly.
	limit := min(missingLimit, len(t.sample)+max(1, missingLimit/len(t.g.reported)))
	for place, p := range ro.planes {
		if len(t.sample) == limit {
			break
		} else if missing.has(place) {
			t.sample = append(t.sample, p.id)
		}
	}
}

// listMissing reports whether a missing data plane is among the first so far.
func (t *tally) listMissing(p *plane) bool {
	i, _ := slices.BinarySearchFunc(t.missing, p, refusingFirst)
	if i < missingLimit {
		t.missing = slices.Insert(t.missing[:min(len(t.missing), missingLimit-1)], i, p)
	}
	return i < missingLimit
}

// refusingFirst orders missing data planes. Those that refuse come first: waiting does not help them.
func refusingFirst(a, b *plane) int {
	return cmp.Or(cmp.Compare(len(b.refusals), len(a.refusals)), cmp.Compare(a.id, b.id))
}
