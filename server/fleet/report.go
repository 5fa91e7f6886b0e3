package fleet

import (
	"cmp"
	"container/list"
	"encoding/binary"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// reportBytes bounds one report, which is one message.
const reportBytes = 1 << 20

// Report is the data planes of a registry that changed, for a relay's upstream or another server.
type Report struct {
	// DataPlanes are reported singly, in the order of their changes.
	DataPlanes []*musterv1.DataPlane
	// Cohorts has the batches. It is nil unless they were requested.
	Cohorts *musterv1.Cohorts
	// Until is the next call's since.
	Until uint64
	// More is set when the report is cut, and the next call should follow at once.
	More bool
}

// change is one entry of a report: a data plane or a batch.
type change struct {
	seq   uint64
	g     *group
	p     *plane
	batch *musterv1.Cohort
}

// changedGroups orders the groups by their last changes, so that a report visits no others. Its lock is the innermost.
type changedGroups struct {
	mu     sync.Mutex
	groups list.List
}

// numberChanges returns the last of n new numbers for changes in a group. The caller holds g.mu.
func (r *Registry) numberChanges(g *group, n uint64) uint64 {
	// Whoever has read a number finds its group in the list.
	r.changed.mu.Lock()
	defer r.changed.mu.Unlock()
	g.seq = r.seq.Add(n)
	if g.element != nil {
		r.changed.groups.MoveToBack(g.element)
	} else if !g.dropped {
		g.element = r.changed.groups.PushBack(g)
	}
	return g.seq
}

func (c *changedGroups) remove(g *group) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g.element != nil {
		c.groups.Remove(g.element)
		g.element = nil
	}
}

// after returns the groups with a change after since.
func (c *changedGroups) after(since uint64) (groups []*group) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for e := c.groups.Back(); e != nil && e.Value.(*group).seq > since; e = e.Prev() {
		groups = append(groups, e.Value.(*group))
	}
	return groups
}

// Report returns the data planes of this server and its relays that changed after since; 0 requests
// all. With inBatches, which must be the same for all calls since 0, data planes that only made
// progress are in batches, and the batches of relays are passed on without visiting their members.
func (r *Registry) Report(since uint64, inBatches bool) Report {
	r.expireRelays(r.cfg.Now())
	// Read first: a change during this call is then reported twice, not missed.
	out := Report{Until: r.seq.Load()}
	collect := (*group).singleChanges
	if inBatches {
		collect, out.Cohorts = (*group).batchChanges, &musterv1.Cohorts{}
	}
	var changes []change
	for _, g := range r.changed.after(since) {
		g.mu.Lock()
		changes = append(changes, collect(g, since)...)
		g.mu.Unlock()
	}
	slices.SortFunc(changes, func(a, b change) int { return cmp.Compare(a.seq, b.seq) })
	now := r.cfg.Now()
	size := 0
	for i, c := range changes {
		if c.batch != nil {
			out.Cohorts.Cohorts = append(out.Cohorts.Cohorts, c.batch)
			size += proto.Size(c.batch)
		} else {
			c.g.mu.Lock()
			// It may have moved to another relay or to this server.
			p := cmp.Or(c.g.findLocal(c.p.id), c.p)
			m, number := p.message(c.g, now, ListOptions{Types: true, Health: true}), p.number()
			c.g.mu.Unlock()
			out.DataPlanes = append(out.DataPlanes, m)
			if inBatches {
				out.Cohorts.Numbers = append(out.Cohorts.Numbers, number)
			}
			size += proto.Size(m)
		}
		if size > reportBytes && i < len(changes)-1 {
			out.Until, out.More = min(out.Until, c.seq), true
			break
		}
	}
	return out
}

// changedAfter returns the data planes with a change of their own after since, the newest first.
func (g *group) changedAfter(since uint64) (planes []*plane) {
	for e := g.changes.Back(); e != nil && e.Value.(*plane).seq > since; e = e.Prev() {
		planes = append(planes, e.Value.(*plane))
	}
	return planes
}

// singleChanges returns the changes after since for a receiver that does not understand batches.
func (g *group) singleChanges(since uint64) (changes []change) {
	for _, p := range g.changedAfter(since) {
		changes = append(changes, change{seq: p.seq, g: g, p: p})
	}
	for _, ro := range g.rosters {
		for _, c := range ro.batches {
			if c.seq <= since {
				continue
			}
			for place := range c.members.all() {
				if p, seq := ro.planes[place], c.seq-uint64(place); seq > since && p.seq <= since {
					changes = append(changes, change{seq: seq, g: g, p: p})
				}
			}
		}
	}
	return changes
}

// batchChanges returns the changes after since. A data plane is in a batch only if the receiver
// has all else about it: an acknowledgement without the refusal before it would show it as synced.
func (g *group) batchChanges(since uint64) (changes []change) {
	single := map[*roster]bitset{}
	alike := map[string]*[]*plane{}
	var key []byte
	for _, p := range g.changedAfter(since) {
		if p.described > since {
			changes = append(changes, change{seq: p.described, g: g, p: p})
			if p.roster != nil {
				places := single[p.roster]
				places.add(p.place)
				single[p.roster] = places
			}
			continue
		}
		key = p.appendBatchKey(key[:0], g)
		planes := alike[string(key)]
		if planes == nil {
			planes = new([]*plane)
			alike[string(key)] = planes
		}
		*planes = append(*planes, p)
	}
	for _, planes := range alike {
		changes = append(changes, g.changeOf(*planes))
	}
	for _, ro := range g.rosters {
		for _, c := range ro.batches {
			if c.seq <= since {
				continue
			}
			members := slices.Clone(c.members)
			members.removeAll(single[ro])
			if !members.empty() {
				changes = append(changes, change{seq: c.seq, batch: g.batchMessage(ro, members, c.state)})
			}
		}
	}
	return changes
}

// changeOf returns one change for data planes with the same batch key, given the newest first.
func (g *group) changeOf(planes []*plane) change {
	first := planes[len(planes)-1]
	if len(planes) == 1 {
		return change{seq: first.seq, g: g, p: first}
	}
	var members bitset
	for _, p := range planes {
		members.add(p.place)
	}
	earliest := slices.MinFunc(planes, func(a, b *plane) int { return a.seen.Compare(b.seen) })
	batch := g.batchMessage(first.roster, members, earliest)
	batch.State.AckedAt = stamp(slices.MaxFunc(planes, func(a, b *plane) int { return a.ackedAt.Compare(b.ackedAt) }).ackedAt)
	return change{seq: first.seq, batch: batch}
}

// appendBatchKey appends what the members of a batch have in common: the roster and all that
// batchMessage reports, with times to the second.
func (p *plane) appendBatchKey(key []byte, g *group) []byte {
	add := func(text string, numbers ...uint64) {
		key = append(binary.AppendUvarint(key, uint64(len(text))), text...)
		for _, n := range numbers {
			key = binary.AppendUvarint(key, n)
		}
	}
	types := p.types()
	add("", p.roster.id, p.newest().Epoch, p.newest().Revision, uint64(p.seen.Unix()), uint64(len(types)))
	if !p.acked.Less(g.current) { // the status shows the time of an ACK only for the current revision
		add("acked", uint64(p.ackedAt.Unix()))
	}
	for _, t := range types {
		wildcard := uint64(0)
		if t.wildcard {
			wildcard = 1
		}
		add(t.url, t.acked.Revision, t.sent.Revision, uint64(t.subscriptions), wildcard)
	}
	for _, w := range p.warn(g) {
		add(w)
	}
	return key
}

func (g *group) batchMessage(ro *roster, members bitset, state *plane) *musterv1.Cohort {
	m := &musterv1.DataPlane{
		GroupCreatedAt: stamp(g.created), Epoch: state.newest().Epoch, Revision: state.newest().Revision,
		Warnings: state.warn(g), LastSeen: stamp(state.seen), AckedAt: stamp(state.ackedAt),
	}
	for _, t := range state.types() {
		m.Types = append(m.Types, t.message())
	}
	return &musterv1.Cohort{Members: &musterv1.DataPlaneSet{Group: g.id, Roster: ro.id, Words: members}, State: m}
}
