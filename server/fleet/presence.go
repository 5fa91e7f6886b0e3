package fleet

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

// presenceBytes bounds one answer of Presence, which is one message.
const presenceBytes = 1 << 20

// Presence returns the data planes of this server and its relays that changed after since,
// in the order of their changes, for another server. The next call passes until; 0 requests
// all. more is true when the answer is cut and the next call should follow at once. The cost
// is O(groups + changes).
func (r *Registry) Presence(since uint64) (planes []*musterv1.DataPlane, until uint64, more bool) {
	r.expireRelays(r.cfg.Now())
	// Read first: a change during this call is then reported twice, not missed.
	until = r.seq.Load()
	type change struct {
		seq uint64
		g   *group
		p   *plane
	}
	var changes []change
	for _, g := range r.allGroups() {
		g.mu.Lock()
		for e := g.changes.Back(); e != nil; e = e.Prev() {
			p := e.Value.(*plane)
			if p.seq <= since {
				break
			}
			changes = append(changes, change{p.seq, g, p})
		}
		g.mu.Unlock()
	}
	slices.SortFunc(changes, func(a, b change) int { return cmp.Compare(a.seq, b.seq) })
	now := r.cfg.Now()
	size := 0
	for i, c := range changes {
		c.g.mu.Lock()
		// It may have moved to another relay or to this server.
		p := c.g.findLocal(c.p.id)
		if p == nil {
			p = c.p // removed meanwhile
		}
		m := p.message(c.g, now, true)
		c.g.mu.Unlock()
		planes = append(planes, m)
		if size += proto.Size(m); size > presenceBytes && i < len(changes)-1 {
			return planes, c.seq, true
		}
	}
	return planes, until, false
}

// MergePeer merges the data planes that another server reported. instance changes when that
// server restarts, which invalidates its earlier reports. MergePeer returns false when it
// skipped data planes, because this server does not have their group yet: the caller should
// then request everything again.
func (r *Registry) MergePeer(server, instance string, planes []*musterv1.DataPlane) (complete bool) {
	r.mu.Lock()
	was, known := r.instances[server]
	fresh := was != instance
	r.instances[server] = instance
	r.mu.Unlock()
	if fresh {
		for _, g := range r.allGroups() {
			g.mu.Lock()
			delete(g.remote, server)
			g.mu.Unlock()
		}
	}
	complete = !known || was != "" // an empty instance: Created removed earlier reports
	for id, reported := range byGroup(planes) {
		g := r.find(id)
		if g == nil {
			complete = false
			continue
		}
		g.mu.Lock()
		of := g.remote[server]
		if of == nil {
			of = map[string]*plane{}
			g.remote[server] = of
		}
		for _, m := range reported {
			if !g.isSameGroup(m) {
				complete = false
				continue
			}
			if r.isForgotten(m) {
				delete(of, m.GetId())
				continue
			}
			of[m.GetId()] = planeOf(m, m.GetState() != offline)
			if m.GetState() == offline {
				g.newlyOffline++
			}
		}
		if g.newlyOffline > r.cfg.slack() {
			g.newlyOffline = 0
			g.removeExpired(r.cfg.Now(), r.cfg)
		}
		g.wakeWaiters()
		g.mu.Unlock()
	}
	return complete
}

// isSameGroup reports whether a data plane belongs to this group, not to a deleted one with
// the same id.
func (g *group) isSameGroup(m *musterv1.DataPlane) bool {
	return m.GetGroupCreatedAt() == nil || g.created.IsZero() || m.GetGroupCreatedAt().AsTime().Equal(g.created)
}

// PeerLost marks the data planes of an unreachable server as offline.
func (r *Registry) PeerLost(server string) {
	r.mu.Lock()
	delete(r.instances, server) // request everything when it is back
	delete(r.relays.ofPeers, server)
	r.mu.Unlock()
	r.turnedAway.replace(source{id: server}, nil)
	for _, g := range r.allGroups() {
		g.mu.Lock()
		for _, p := range g.remote[server] {
			p.elsewhere = false
		}
		g.removeExpiredFrom(g.remote[server], r.cfg.Now(), r.cfg)
		g.wakeWaiters()
		g.mu.Unlock()
	}
}

// Waiting reports whether a call of Wait is under way, here or at a relay's upstream.
func (r *Registry) Waiting() bool { return r.waiting.Load() > 0 || r.upstreamWaiting.Load() }

// SetUpstreamWaiting records, at a relay, whether somebody waits at its upstream.
func (r *Registry) SetUpstreamWaiting(is bool) { r.upstreamWaiting.Store(is) }

// Export returns the data planes of this server and its relays, to save them on disk.
func (r *Registry) Export() *musterv1.RememberedFleet {
	now := r.cfg.Now()
	f := &musterv1.RememberedFleet{At: timestamppb.New(now)}
	for _, g := range r.allGroups() {
		g.mu.Lock()
		for _, p := range g.local() {
			m := p.message(g, now, false)
			m.Refusals, m.Lag, m.Warnings = nil, nil, nil
			f.DataPlanes = append(f.DataPlanes, m)
		}
		g.mu.Unlock()
	}
	return f
}

// Changes returns a number that rises with every change of this server's data planes.
func (r *Registry) Changes() uint64 { return r.seq.Load() }

// Import adds the data planes that an earlier process exported, as offline. It skips those
// that have reconnected, and those of groups that are not published.
func (r *Registry) Import(f *musterv1.RememberedFleet) {
	for id, planes := range byGroup(f.GetDataPlanes()) {
		g := r.find(id)
		if g == nil {
			continue
		}
		g.mu.Lock()
		for _, m := range planes {
			if g.planes[m.GetId()] == nil && g.isSameGroup(m) && !r.isForgotten(m) {
				p := planeOf(m, false)
				g.planes[p.id] = p
				r.markChanged(g, p)
			}
		}
		g.removeExpired(r.cfg.Now(), r.cfg)
		g.mu.Unlock()
	}
}

func byGroup(planes []*musterv1.DataPlane) map[string][]*musterv1.DataPlane {
	m := map[string][]*musterv1.DataPlane{}
	for _, p := range planes {
		m[p.GetGroup()] = append(m[p.GetGroup()], p)
	}
	return m
}

// planeOf is the inverse of plane.message.
func planeOf(m *musterv1.DataPlane, away bool) *plane {
	p := &plane{
		id:        m.GetId(),
		server:    m.GetServer(),
		elsewhere: away,

		// The receiver adds these warnings itself.
		warnings: slices.DeleteFunc(slices.Clone(m.GetWarnings()), func(w string) bool { return isAheadWarning(w) || isVulnerability(w) }),
		hops:     hopsOf(m),
		info: &xds.Stream{
			Group: m.GetGroup(), Node: m.GetId(), UserAgent: xds.Printable(m.GetUserAgent(), 100), Protocol: m.GetProtocol(), Address: m.GetAddress(),
			Level: m.GetLevel(),
		},
		acked:     Version{Epoch: m.GetEpoch(), Revision: m.GetRevision()},
		connected: m.GetConnectedAt().AsTime(),
		seen:      m.GetLastSeen().AsTime(),
	}
	for _, t := range m.GetTypes() {
		p.lastTypes = append(p.lastTypes, typeState{
			url:           t.GetTypeUrl(),
			acked:         Version{Epoch: m.GetEpoch(), Revision: t.GetAckedRevision()},
			sent:          Version{Epoch: m.GetEpoch(), Revision: t.GetSentRevision()},
			subscriptions: int(t.GetSubscriptions()),
			wildcard:      t.GetWildcard(),
		})
	}
	// The reported version is the newest that the data plane has; it acknowledged the lowest
	// of its types'.
	for _, t := range p.lastTypes {
		if t.acked.Less(p.acked) {
			p.ahead, p.acked = p.newest(), t.acked
		}
	}
	for _, x := range m.GetRefusals() {
		p.refusals = append(p.refusals, refusal{typeURL: x.GetTypeUrl(), name: x.GetResourceName(), msg: x})
	}
	return p
}
