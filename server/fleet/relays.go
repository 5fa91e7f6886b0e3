package fleet

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

const (
	// relayLostAfter is how long a relay may be disconnected before its data planes count as
	// offline.
	relayLostAfter = 10 * time.Second
	// relayPlaneLimit bounds the data planes of one group that a relay reports, relayLimit
	// the relays.
	relayPlaneLimit = 50_000
	relayLimit      = 1000
	// servedLimit bounds the relay versions of a group.
	servedLimit = 10 * relayLimit
	// hopLimit bounds the relays between a server and a data plane.
	hopLimit = 16
)

// relay is a relay below this server, at any depth.
type relay struct {
	state          *musterv1.RelayState
	reporter       string    // the relay whose stream reports it; itself if it has one
	disconnectedAt time.Time // when that stream ended; zero while it is open
	lost           bool      // its data planes count as offline
	// connectedAt is when its own stream began. It is cleared after relayLostAfter, when the
	// relay has reported all of its data planes.
	connectedAt time.Time
}

// relays holds the relays of all servers. Registry.mu guards it.
type relays struct {
	streams    map[string]relayStream // the streams, by relay
	lastStream uint64                 // of the last stream
	below      map[string]*relay      // below this server, by id
	ofPeers    map[string][]*musterv1.RelayState
}

// relayStream is the open stream of a relay.
type relayStream struct {
	id       uint64
	replaced chan struct{} // closed when a newer stream replaces this one
}

// RelayJoined records the new stream of a relay, which will report all of its data planes.
// Those that it reported on an earlier stream, and not on this one within relayLostAfter, are
// offline. replaced is closed when the relay opens another stream.
func (r *Registry) RelayJoined(id, version, address string) (number uint64, replaced <-chan struct{}) {
	now := r.cfg.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if before, ok := r.relays.streams[id]; ok {
		close(before.replaced)
	}
	r.relays.lastStream++
	a := relayStream{r.relays.lastStream, make(chan struct{})}
	r.relays.streams[id] = a
	maps.DeleteFunc(r.relays.below, func(_ string, x *relay) bool { return x.reporter == id })
	r.relays.below[id] = &relay{reporter: id, connectedAt: now, state: &musterv1.RelayState{
		Id: id, Connected: true, Version: version, Address: address, ConnectedAt: timestamppb.New(now), LastSeen: timestamppb.New(now),
	}}
	return a.id, a.replaced
}

// RelayLeft records the end of a relay's stream. Its data planes count as connected for
// relayLostAfter, as the relay serves them without this server.
func (r *Registry) RelayLeft(id string, number uint64) {
	now := r.cfg.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.relays.streams[id].id != number {
		return
	}
	delete(r.relays.streams, id)
	r.turnedAway.replace(source{true, id}, nil)
	for _, x := range r.relays.below {
		if x.reporter == id {
			x.disconnectedAt = now
		}
	}
}

// RelayReported merges a report of a relay. allowed returns whether the relay may report on
// a data plane, or with an empty node on the group at all.
func (r *Registry) RelayReported(id string, number uint64, report *musterv1.RelayReport, allowed func(group, node string) bool) {
	now := r.cfg.Now()
	versions, ok := r.mergeRelays(id, number, report.GetRelays(), allowed, now)
	if !ok {
		return
	}
	r.turnedAway.replace(source{true, id}, report.GetTurnedAway())
	for _, v := range versions {
		if g := r.find(v.group); g != nil {
			g.mu.Lock()
			g.setRelayVersion(v.relay, v.version)
			g.mu.Unlock()
		}
	}
	for groupID, reported := range byGroup(report.GetDataPlanes()) {
		g := r.find(groupID)
		if g == nil || !allowed(groupID, "") {
			continue
		}
		for _, m := range reported {
			r.traceReported(groupID, m)
		}
		g.mu.Lock()
		of := g.viaRelays[id]
		if of == nil {
			of = map[string]*plane{}
			g.viaRelays[id] = of
		}
		for _, m := range reported {
			before := of[m.GetId()]
			if before == nil && len(of) >= relayPlaneLimit || !validNodeID(m.GetId()) || !g.isSameGroup(m) || !allowed(groupID, m.GetId()) || r.isForgotten(m) {
				continue
			}
			p := planeOf(m, m.GetState() != offline)
			p.server = r.cfg.Server
			p.hops = append([]hop{{relay: id}}, p.hops...)
			p.relayStream = number
			if before != nil {
				p.element, p.seq = before.element, before.seq
				p.element.Value = p
			}
			of[m.GetId()] = p
			r.markChanged(g, p)
			if !p.live() {
				g.newlyOffline++
			}
		}
		if g.newlyOffline > r.cfg.slack() {
			g.newlyOffline = 0
			g.removeExpired(now, r.cfg)
		}
		g.wakeWaiters()
		g.mu.Unlock()
	}
}

// validNodeID checks the length of an id that a relay reports.
func validNodeID(id string) bool { return id != "" && len(id) <= 256 }

// setRelayVersion records which version a relay serves. Relays may report any names: when
// there are too many, all are removed, and the existing relays are reported again.
func (g *group) setRelayVersion(relay string, v Version) {
	if _, known := g.relayVersions[relay]; !known && len(g.relayVersions) >= servedLimit {
		clear(g.relayVersions)
	}
	g.relayVersions[relay] = v
}

type servedVersion struct {
	relay, group string
	version      Version
}

// mergeRelays merges the relays of a report. It returns false when the relay has a newer
// stream.
func (r *Registry) mergeRelays(id string, number uint64, reported []*musterv1.RelayState, allowed func(group, node string) bool, now time.Time) (versions []servedVersion, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	self := r.relays.below[id]
	if r.relays.streams[id].id != number || self == nil {
		return nil, false
	}
	self.state.LastSeen = timestamppb.New(now)
	seen := map[string]bool{}
	for _, s := range reported[:min(len(reported), relayLimit)] {
		// A relay with a stream of its own here reports itself; other reports of it are older.
		// The first relay of a report is the reporter.
		if s.GetId() == "" || seen[s.GetId()] || s.GetId() != id && r.relays.streams[s.GetId()].id != 0 {
			continue
		}
		foreign := func(v *musterv1.RelayedVersion) bool { return !allowed(v.GetGroup(), "") }
		if had := r.relays.below[s.GetId()]; had != nil && had.reporter != id &&
			(!s.GetConnected() || slices.ContainsFunc(had.state.GetGroups(), foreign)) {
			continue // the report of another relay is newer or more complete
		}
		if len(s.GetGroups()) > 0 {
			s.Groups = slices.DeleteFunc(s.GetGroups(), foreign)
			if len(s.GetGroups()) == 0 && s.GetId() != id {
				continue // it serves no group that the reporter may report on
			}
		}
		seen[s.GetId()] = true
		if s.GetId() == id || s.GetConnected() {
			for _, g := range s.GetGroups() {
				versions = append(versions, servedVersion{s.GetId(), g.GetGroup(), Version{Epoch: g.GetEpoch(), Revision: g.GetRevision()}})
			}
		}
		if s.GetId() == id {
			self.state.Groups, self.state.Level = s.GetGroups(), s.GetLevel()
			continue
		}
		r.relays.below[s.GetId()] = &relay{state: s, reporter: id}
	}
	seen[id] = true
	maps.DeleteFunc(r.relays.below, func(other string, x *relay) bool { return x.reporter == id && !seen[other] })
	return versions, true
}

// traceReported bounds a reported data plane and traces its refusals, as for one that is
// connected here.
func (r *Registry) traceReported(groupID string, m *musterv1.DataPlane) {
	m.Refusals = m.GetRefusals()[:min(len(m.GetRefusals()), refusalLimit)]
	m.Types = m.GetTypes()[:min(len(m.GetTypes()), typeLimit)]
	m.Hops = m.GetHops()[:min(len(m.GetHops()), hopLimit)]
	for _, x := range m.GetRefusals() {
		x.Detail = cleanDetail(x.GetDetail())
		if len(x.GetObjects()) == 0 {
			r.trace(groupID, x, nil)
		}
		x.ResourceName = xds.Printable(x.GetResourceName(), nameLimit)
	}
}

// RelayStates returns the relays below this server, to report them upstream or to the other
// servers.
func (r *Registry) RelayStates() []*musterv1.RelayState {
	r.expireRelays(r.cfg.Now())
	r.mu.RLock()
	defer r.mu.RUnlock()
	out := make([]*musterv1.RelayState, 0, len(r.relays.below))
	for _, x := range r.relays.below {
		out = append(out, &musterv1.RelayState{
			Id: x.state.GetId(), Relay: x.state.GetRelay(), Connected: x.state.GetConnected() && x.disconnectedAt.IsZero(),
			Version: x.state.GetVersion(), Level: x.state.GetLevel(), Address: x.state.GetAddress(),
			ConnectedAt: x.state.GetConnectedAt(), LastSeen: x.state.GetLastSeen(), Groups: x.state.GetGroups(),
		})
	}
	slices.SortFunc(out, func(a, b *musterv1.RelayState) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return out
}

// MergePeerRelays replaces the relays that another server reported.
func (r *Registry) MergePeerRelays(server string, states []*musterv1.RelayState) {
	r.mu.Lock()
	r.relays.ofPeers[server] = states
	r.mu.Unlock()
	for _, s := range states {
		if !s.GetConnected() {
			continue // it may serve a newer version, connected to another server
		}
		for _, v := range s.GetGroups() {
			if g := r.find(v.GetGroup()); g != nil {
				g.mu.Lock()
				g.setRelayVersion(s.GetId(), Version{Epoch: v.GetEpoch(), Revision: v.GetRevision()})
				g.mu.Unlock()
			}
		}
	}
}

// Relays returns the relays of all servers that serve a group, by id.
func (r *Registry) Relays(groupID string) []*musterv1.Relay {
	g := r.find(groupID)
	if g == nil {
		return nil
	}
	byID := map[string]*musterv1.Relay{}
	add := func(server string, s *musterv1.RelayState) {
		i := slices.IndexFunc(s.GetGroups(), func(v *musterv1.RelayedVersion) bool { return v.GetGroup() == groupID })
		if i < 0 {
			return
		}
		v := s.GetGroups()[i]
		if had := byID[s.GetId()]; had != nil && (had.GetConnected() && !s.GetConnected() ||
			had.GetConnected() == s.GetConnected() && !had.GetLastSeen().AsTime().Before(s.GetLastSeen().AsTime())) {
			return
		}
		byID[s.GetId()] = &musterv1.Relay{
			Id: s.GetId(), Server: server, Relay: s.GetRelay(), Connected: s.GetConnected(), Version: s.GetVersion(), Level: s.GetLevel(),
			Address: s.GetAddress(), ConnectedAt: s.GetConnectedAt(), LastSeen: s.GetLastSeen(),
			ServedEpoch: v.GetEpoch(), ServedRevision: v.GetRevision(),
		}
	}
	for _, s := range r.RelayStates() {
		add(r.cfg.Server, s)
	}
	r.mu.RLock()
	for server, states := range r.relays.ofPeers {
		for _, s := range states {
			add(server, s)
		}
	}
	r.mu.RUnlock()

	now := r.cfg.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.all() {
		if p.live() && len(p.hops) > 0 {
			if x := byID[p.hops[len(p.hops)-1].relay]; x != nil {
				x.DataPlanes++
			}
		}
	}
	out := slices.Collect(maps.Values(byID))
	for _, x := range out {
		x.Lag = g.lag(Version{Epoch: x.GetServedEpoch(), Revision: x.GetServedRevision()}, now)
	}
	slices.SortFunc(out, func(a, b *musterv1.Relay) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return out
}

// lag returns how long a version newer than v has been published; nil when there is none.
func (g *group) lag(v Version, now time.Time) *durationpb.Duration {
	at, first, ok := g.timeline.since(v)
	if !ok {
		return nil
	}
	if first && g.committedAt != nil && v.Epoch == g.current.Epoch {
		// The version may be older than this process.
		if then, known := g.committedAt(g.id, Version{Epoch: v.Epoch, Revision: v.Revision + 1}); known && then.Before(at) {
			at = then
		}
	}
	return durationpb.New(max(0, now.Sub(at)))
}

// expireRelays marks the data planes of relays that were disconnected for too long as offline.
func (r *Registry) expireRelays(now time.Time) {
	r.mu.Lock()
	// The value is the stream whose data planes stay connected; 0 for none.
	lost := map[string]uint64{}
	for id, x := range r.relays.below {
		if !x.disconnectedAt.IsZero() && !x.lost && now.Sub(x.disconnectedAt) >= relayLostAfter {
			x.lost = true
			if x.reporter == id {
				lost[id] = 0
			}
		}
		if x.disconnectedAt.IsZero() && !x.connectedAt.IsZero() && now.Sub(x.connectedAt) >= relayLostAfter {
			x.connectedAt = time.Time{}
			lost[id] = r.relays.streams[id].id
		}
		if x.lost && now.Sub(x.disconnectedAt) > r.cfg.ForgetAfter {
			delete(r.relays.below, id)
		}
	}
	r.mu.Unlock()
	for id, number := range lost {
		for _, g := range r.allGroups() {
			g.mu.Lock()
			for _, p := range g.viaRelays[id] {
				if p.elsewhere && (number == 0 || p.relayStream != number) {
					p.elsewhere = false
					r.markChanged(g, p)
				}
			}
			g.wakeWaiters()
			g.mu.Unlock()
		}
	}
}

// hop is a relay between a server and a data plane.
type hop struct {
	relay   string
	version Version // as reported with the data plane; group.relayVersions is newer
}

func (p *plane) hopMessages(g *group, now time.Time) []*musterv1.RelayHop {
	var out []*musterv1.RelayHop
	for _, h := range p.hops {
		v, ok := g.relayVersions[h.relay]
		if !ok {
			v = h.version
		}
		out = append(out, &musterv1.RelayHop{Relay: h.relay, Epoch: v.Epoch, Revision: v.Revision, Lag: g.lag(v, now)})
	}
	return out
}

func hopsOf(m *musterv1.DataPlane) []hop {
	var out []hop
	for _, h := range m.GetHops() {
		out = append(out, hop{h.GetRelay(), Version{Epoch: h.GetEpoch(), Revision: h.GetRevision()}})
	}
	return out
}
