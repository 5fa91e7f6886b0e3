package fleet

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// planeKey names a data plane.
type planeKey struct{ group, id string }

// forgottenLimit bounds the removed data planes that are remembered. They are remembered so that
// no server or relay that still has them adds them again.
const forgottenLimit = 200

// These ids stand for many data planes in a removal. No data plane has them.
const (
	everyStopped = "*stopped"
	everyOffline = "*offline"
)

// Forget removes a data plane, with its agent, or a relay from a group, unless it is connected.
func (r *Registry) Forget(groupID, id string) (known, connected bool) {
	for _, p := range r.List(groupID, ListOptions{IDs: []string{id}}) {
		known, connected = true, p.GetState() != offline
	}
	if !known {
		for _, x := range r.Relays(groupID) {
			if x.GetId() == id {
				known, connected = true, connected || x.GetConnected()
			}
		}
	}
	if known && !connected {
		r.forget(groupID, id, r.lastSeen(groupID)[id])
	}
	return known, connected
}

// ForgetOffline removes the offline data planes and relays of a group, or only those that stopped
// cleanly, and returns their number.
func (r *Registry) ForgetOffline(groupID string, onlyStopped bool) (removed int) {
	before := r.listedIDs(groupID)
	every := everyOffline
	if onlyStopped {
		every = everyStopped
	}
	r.forget(groupID, every, time.Time{})
	// Those that remain were last seen by a clock that is ahead. They are removed by id where possible,
	// because a removal of all with their time also covers whatever goes offline until then.
	remaining, seen := r.offlineIDs(groupID, onlyStopped), r.lastSeen(groupID)
	if len(remaining) > forgottenLimit/2 {
		last := slices.MaxFunc(remaining, func(a, b string) int { return seen[a].Compare(seen[b]) })
		r.forget(groupID, every, seen[last])
	} else {
		for _, id := range remaining {
			r.forget(groupID, id, seen[id])
		}
	}
	after := r.listedIDs(groupID)
	maps.DeleteFunc(before, func(id string, _ bool) bool { return after[id] })
	return len(before)
}

func (r *Registry) listedIDs(groupID string) map[string]bool {
	ids := map[string]bool{}
	for _, p := range r.List(groupID, ListOptions{}) {
		ids[p.GetId()] = true
	}
	for _, x := range r.Relays(groupID) {
		ids[x.GetId()] = true
	}
	return ids
}

// offlineIDs returns the ids of a group's offline data planes and relays, or of those that stopped cleanly.
func (r *Registry) offlineIDs(groupID string, onlyStopped bool) []string {
	var ids []string
	for _, p := range r.List(groupID, ListOptions{}) {
		if p.GetState() == offline && (!onlyStopped || p.GetOfflineReason() == reasonStopped) {
			ids = append(ids, p.GetId())
		}
	}
	for _, x := range r.Relays(groupID) {
		if !x.GetConnected() && (!onlyStopped || x.GetOfflineReason() == reasonStopped) {
			ids = append(ids, x.GetId())
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// lastSeen returns, by id, the latest time in any offline report of a group's data planes, agents and relays.
func (r *Registry) lastSeen(groupID string) map[string]time.Time {
	last := map[string]time.Time{}
	note := func(id string, seen time.Time) {
		if seen.After(last[id]) {
			last[id] = seen
		}
	}
	inGroup := func(v *musterv1.RelayedVersion) bool { return v.GetGroup() == groupID }
	for _, s := range r.relayReports(true) {
		if !s.GetConnected() && slices.ContainsFunc(s.GetGroups(), inGroup) {
			note(s.GetId(), s.GetLastSeen().AsTime())
		}
	}
	if g := r.find(groupID); g != nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		for _, planes := range g.reportsBySource() {
			for _, p := range planes {
				if !p.live() {
					note(p.id, p.seen)
				}
			}
		}
	}
	return last
}

// forget records a removal that covers what was last seen until now, or until seen if that is later.
func (r *Registry) forget(groupID, id string, seen time.Time) {
	r.mu.RLock()
	next := r.forgotten[planeKey{groupID, id}].Add(time.Nanosecond) // or it would count as known already
	r.mu.RUnlock()
	at := slices.MaxFunc([]time.Time{r.cfg.Now(), seen, next}, time.Time.Compare)
	r.MergeForgotten([]*musterv1.DataPlane{{Group: groupID, Id: id, LastSeen: timestamppb.New(at)}})
}

// Forgotten returns the data planes that operators removed, for the other servers, with the
// time of the removal in last_seen.
func (r *Registry) Forgotten() []*musterv1.DataPlane {
	r.mu.RLock()
	defer r.mu.RUnlock()
	var out []*musterv1.DataPlane
	for key, at := range r.forgotten {
		out = append(out, &musterv1.DataPlane{Group: key.group, Id: key.id, LastSeen: timestamppb.New(at)})
	}
	return out
}

// MergeForgotten removes the data planes that another server's Forgotten returned.
func (r *Registry) MergeForgotten(planes []*musterv1.DataPlane) {
	for _, m := range planes {
		key, at := planeKey{m.GetGroup(), m.GetId()}, m.GetLastSeen().AsTime()
		r.mu.Lock()
		fresh := r.forgotten[key].Before(at)
		if fresh {
			r.forgotten[key] = at
			r.relays.sweepBy(time.Time{})
			r.relaysChanged()
			if len(r.forgotten) > forgottenLimit {
				delete(r.forgotten, oldest(r.forgotten))
			}
		}
		r.mu.Unlock()
		if g := r.find(key.group); g != nil && fresh {
			g.mu.Lock()
			g.removeOffline(key.id, at)
			g.mu.Unlock()
		}
	}
}

func oldest(of map[planeKey]time.Time) planeKey {
	return slices.MinFunc(slices.Collect(maps.Keys(of)), func(a, b planeKey) int { return of[a].Compare(of[b]) })
}

// isForgotten reports whether a data plane was removed after it was last seen.
func (r *Registry) isForgotten(m *musterv1.DataPlane) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return m.GetState() == offline && r.forgot(m.GetGroup(), m.GetId(), m.GetOfflineReason() == reasonStopped, m.GetLastSeen().AsTime())
}

// forgot reports whether an offline data plane or relay was removed after it was last seen. The
// caller holds r.mu.
func (r *Registry) forgot(group, id string, stopped bool, seen time.Time) bool {
	removed := func(id string) bool {
		at, ok := r.forgotten[planeKey{group, id}]
		return ok && !seen.After(at)
	}
	return removed(id) || removed(everyOffline) || stopped && removed(everyStopped)
}

// removeOffline removes all reports of the data planes that id stands for and that were not seen
// since a time.
func (g *group) removeOffline(id string, since time.Time) {
	best := maps.Clone(g.all())
	for _, planes := range g.reportsBySource() {
		for _, p := range planes {
			// A data plane that stopped may also have older reports as lost.
			meant := p.id == id || id == everyOffline || id == everyStopped && best[p.id].stopped
			if meant && !p.live() && !p.seen.After(since) {
				g.remove(planes, p)
			}
		}
	}
}

// reportsBySource returns the data planes of this server, of each relay and of each other server.
func (g *group) reportsBySource() []map[string]*plane {
	all := append(slices.Collect(maps.Values(g.viaRelays)), g.planes)
	return slices.AppendSeq(all, maps.Values(g.remote))
}
