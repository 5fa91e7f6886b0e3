package fleet

import (
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// rosterSize is fixed by the protocol; see DataPlaneSet.
	rosterSize = 4096
	// batchLimit bounds the batches of a roster, and so the cost of reading one data plane.
	batchLimit = 32
)

// roster numbers connected data planes of one group and one source, so that a report can name many
// of them by a bit set. A place is never given to another data plane. The group's mutex guards it.
type roster struct {
	// id is the roster's number in the reports of this registry. It is 0 for a roster of another
	// server, which is not passed on.
	id  uint64
	key rosterKey // zero for data planes that are connected here

	planes  map[int]*plane // by place
	members bitset         // the keys of planes
	// batches are disjoint, oldest first. The state of a batch is newer than that of its members.
	batches []*batch
	census  // empty for data planes that are connected here
}

// rosterKey identifies a roster that a relay or another server reports.
type rosterKey struct {
	from reporter
	id   uint64 // in its reports
}

// reporter is the stream of a relay, or another server.
type reporter struct {
	stream uint64
	server string
}

// batch is data planes whose acknowledgements were reported together, in one musterv1.Cohort.
type batch struct {
	members bitset
	state   *plane // immutable; has the fields that catchUp copies
	// seq is the last of rosterSize numbers of changes, one for each place: a report of single data
	// planes may have to be cut between two members.
	seq uint64
}

// catchUp gives a data plane the state of its batch. Whoever takes a reported data plane from the
// group's maps calls it before reading versions, types, warnings or seen.
func (p *plane) catchUp() {
	if p.roster == nil {
		return
	}
	for _, c := range slices.Backward(p.roster.batches) {
		if c.members.has(p.place) {
			p.acked, p.ahead, p.lastTypes, p.warnings = c.state.acked, c.state.ahead, c.state.lastTypes, c.state.warnings
			p.ackedAt = c.state.ackedAt
			if p.seen.Before(c.state.seen) {
				p.seen = c.state.seen
			}
			return
		}
	}
}

// number returns the number of a data plane in the reports of this registry; 0 if it has none.
func (p *plane) number() uint64 {
	if p.roster == nil {
		return 0
	}
	return p.roster.id*rosterSize + uint64(p.place)
}

func (r *Registry) newRoster(g *group, key rosterKey) *roster {
	ro := &roster{key: key, planes: map[int]*plane{}, census: census{bySyncState: map[syncState]bitset{}}}
	if key.from.server == "" {
		ro.id = r.lastRoster.Add(1)
		g.rosters[ro.id] = ro
	}
	return ro
}

func (ro *roster) add(p *plane, place int) {
	p.roster, p.place, ro.planes[place] = ro, place, p
	ro.members.add(place)
}

// enroll numbers a data plane that has connected here.
func (r *Registry) enroll(g *group, p *plane) {
	if p.roster != nil {
		return
	}
	if g.open == nil || g.nextPlace == rosterSize {
		g.open, g.nextPlace = r.newRoster(g, rosterKey{}), 0
	}
	g.open.add(p, g.nextPlace)
	g.nextPlace++
}

// enrollReported records a reported data plane, with its number if it has one.
func (r *Registry) enrollReported(g *group, p *plane, from reporter, number uint64) {
	defer g.addReport(p)
	if number == 0 || !p.live() {
		return
	}
	key, place := rosterKey{from, number / rosterSize}, int(number%rosterSize)
	if ro := g.reported[key]; ro != nil && ro.planes[place] != nil { // only a faulty reporter uses a number twice
		other := ro.planes[place]
		g.removeReport(other)
		g.addReport(other)
	}
	if g.reported[key] == nil {
		g.reported[key] = r.newRoster(g, key)
	}
	g.reported[key].add(p, place)
	g.reported[key].countIn(p)
}

// unenroll takes a data plane out of its roster. It keeps its newest state.
func (g *group) unenroll(p *plane) {
	if p.roster == nil {
		return
	}
	p.catchUp()
	ro := p.roster
	p.roster = nil
	if ro.key != (rosterKey{}) {
		ro.countOut(p)
	}
	delete(ro.planes, p.place)
	ro.members.remove(p.place)
	for _, c := range ro.batches {
		c.members.remove(p.place)
	}
	if len(ro.planes) == 0 {
		delete(g.rosters, ro.id)
		delete(g.reported, ro.key)
		if g.open == ro {
			g.open = nil
		}
	}
}

// mergeBatches records the batches of a report, without visiting their members.
func (r *Registry) mergeBatches(g *group, from reporter, reported []*musterv1.Cohort) {
	for _, m := range reported {
		ro := g.reported[rosterKey{from, m.GetMembers().GetRoster()}]
		if ro == nil || m.GetState() == nil || !g.isSameGroup(m.GetState()) {
			continue
		}
		m.State.Types = m.GetState().GetTypes()[:min(len(m.GetState().GetTypes()), typeLimit)]
		c := &batch{members: ro.members.intersection(m.GetMembers().GetWords()), state: planeOf(m.GetState(), true)}
		if ro.id != 0 {
			c.seq = r.numberChanges(g, rosterSize)
		}
		ro.countBatch(c)
		for _, older := range ro.batches {
			older.members.removeAll(c.members)
		}
		ro.batches = slices.DeleteFunc(append(ro.batches, c), func(c *batch) bool { return c.members.empty() })
		if len(ro.batches) > batchLimit {
			r.dissolveOldest(g, ro)
		}
	}
}

// dissolveOldest moves the state of a roster's oldest batch into its members.
func (r *Registry) dissolveOldest(g *group, ro *roster) {
	for place := range ro.batches[0].members.all() {
		p := ro.planes[place]
		p.catchUp()
		if ro.id != 0 {
			r.markChanged(g, p) // the batch may not have been passed on
		}
	}
	ro.batches = slices.Delete(ro.batches, 0, 1)
}

// unknownMembers returns the members of merged batches that have no number here: their single report
// was skipped or has been removed, or the reporter preferred another connection with the same id.
func (r *Registry) unknownMembers(from reporter, reported []*musterv1.Cohort) (unknown []*musterv1.DataPlaneSet) {
	for _, m := range reported {
		set := m.GetMembers()
		words := bitset(slices.Clone(set.GetWords()[:min(len(set.GetWords()), rosterSize/64)]))
		if g := r.find(set.GetGroup()); g != nil {
			g.mu.Lock()
			if ro := g.reported[rosterKey{from, set.GetRoster()}]; ro != nil && g.isSameGroup(m.GetState()) {
				words.removeAll(ro.members)
			}
			g.mu.Unlock()
		}
		if !words.empty() {
			unknown = append(unknown, &musterv1.DataPlaneSet{Group: set.GetGroup(), Roster: set.GetRoster(), Words: words})
		}
	}
	return unknown
}

// ReportSingly makes the next report list these data planes singly. They are the members of batches
// that the receiver of a report did not know.
func (r *Registry) ReportSingly(sets []*musterv1.DataPlaneSet) {
	for _, set := range sets {
		g := r.find(set.GetGroup())
		if g == nil {
			continue
		}
		g.mu.Lock()
		if ro := g.rosters[set.GetRoster()]; ro != nil {
			for place := range ro.members.intersection(set.GetWords()).all() {
				r.markChanged(g, ro.planes[place])
			}
		}
		g.mu.Unlock()
	}
}

// groupReport is the part of a report that concerns one group.
type groupReport struct {
	planes  []*musterv1.DataPlane
	numbers map[*musterv1.DataPlane]uint64
	batches []*musterv1.Cohort
}

// splitReport divides a report by group. batches may be nil.
func splitReport(planes []*musterv1.DataPlane, batches *musterv1.Cohorts) map[string]groupReport {
	numbers := map[*musterv1.DataPlane]uint64{}
	for i := range min(len(planes), len(batches.GetNumbers())) {
		numbers[planes[i]] = batches.GetNumbers()[i]
	}
	parts := map[string]groupReport{}
	for id, of := range byGroup(planes) {
		parts[id] = groupReport{planes: of, numbers: numbers}
	}
	for _, c := range batches.GetCohorts() {
		part := parts[c.GetMembers().GetGroup()]
		part.batches = append(part.batches, c)
		parts[c.GetMembers().GetGroup()] = part
	}
	return parts
}
