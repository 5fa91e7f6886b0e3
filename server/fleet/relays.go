package fleet

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/dependency"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

const (
	// relayLostAfter is how long a relay may be disconnected before its data planes count as
	// offline. An agent's data plane usually ends with it, so agentLostAfter covers only a reconnect.
	relayLostAfter = 10 * time.Second
	agentLostAfter = 2 * time.Second
	// sweepInterval is the longest time between two removals of expired relays.
	sweepInterval = time.Minute
	// relayPlaneLimit bounds the data planes of one group that a relay reports, relayLimit
	// the relays.
	relayPlaneLimit = 50_000
	relayLimit      = 1000
	// servedLimit bounds the relay versions of a group.
	servedLimit = 10 * relayLimit
	// hopLimit bounds the relays between a server and a data plane.
	hopLimit = 16
)

// relay is a relay or agent with a stream here, or one whose stream ended a moment ago. What it
// reports is kept with it, so that it cannot replace the reports of another.
type relay struct {
	state *musterv1.RelayState   // immutable, as are those below
	below []*musterv1.RelayState // the relays that it reported

	stream     uint64        // 0 after the stream has ended
	lastStream uint64        // as stream, but it stays
	replaced   chan struct{} // closed when a newer stream replaces this one
	// settleAt is when its data planes are offline unless it reported them on the open stream;
	// zero afterwards.
	settleAt time.Time
	// reportedOn has the groups that may hold data planes from this stream or an earlier one.
	reportedOn map[string]struct{}
}

// relays holds the relays of all servers. Registry.mu guards it.
type relays struct {
	attached   map[string]*relay // by identity
	streams    map[uint64]*relay
	lastStream uint64
	// gone are disconnected relays: former ones of attached and below them, those of lost servers,
	// and those from disk.
	gone    []*musterv1.RelayState
	ofPeers map[string][]*musterv1.RelayState
	sweepAt time.Time // when expireRelays has work
}

// identityOf returns the whole identity of a relay. Ids alone are unique only within a group.
func identityOf(s *musterv1.RelayState) string {
	if !s.GetAgent() && s.GetScope() == "" {
		return s.GetId()
	}
	return s.GetId() + "\x00" + s.GetScope() + "\x00" + strconv.FormatBool(s.GetAgent())
}

// sweepBy makes expireRelays run at a time, or earlier.
func (rs *relays) sweepBy(at time.Time) {
	if at.Before(rs.sweepAt) {
		rs.sweepAt = at
	}
}

// RelayJoined is RelayConnected for a relay of all groups, without a certificate.
func (r *Registry) RelayJoined(id, version, address string) (number uint64, replaced <-chan struct{}) {
	return r.RelayConnected(&musterv1.RelayState{Id: id, Version: version, Address: address})
}

// RelayConnected records the new stream of a relay or agent, which will report all of its data
// planes. Those that it reported on an earlier stream, and not on this one within relayLostAfter,
// are offline. replaced is closed when one with the same id, scope and kind opens another stream.
// The registry takes over s.
func (r *Registry) RelayConnected(s *musterv1.RelayState) (number uint64, replaced <-chan struct{}) {
	now := r.cfg.Now()
	r.awaitReturned(s, now)
	s.Connected, s.ConnectedAt, s.LastSeen = true, timestamppb.New(now), timestamppb.New(now)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.relays.lastStream++
	x := &relay{state: s, stream: r.relays.lastStream, lastStream: r.relays.lastStream, replaced: make(chan struct{}), settleAt: now.Add(relayLostAfter)}
	x.reportedOn = map[string]struct{}{}
	if before := r.relays.attached[identityOf(s)]; before != nil {
		x.reportedOn = before.reportedOn
		if before.stream != 0 {
			close(before.replaced)
			delete(r.relays.streams, before.stream)
		}
		s.Groups, s.Level, x.below = before.state.GetGroups(), before.state.GetLevel(), disconnected(before.below...)
	}
	r.relays.attached[identityOf(s)], r.relays.streams[x.stream] = x, x
	r.relays.sweepBy(x.settleAt)
	r.relaysChanged()
	return x.stream, x.replaced
}

// RelayLeft records the end of the stream with a number. Unless the relay announced its stop, its
// data planes count as connected for a while, as it serves them without this server.
func (r *Registry) RelayLeft(_ string, number uint64) {
	now := r.cfg.Now()
	r.mu.Lock()
	if x := r.relays.streams[number]; x != nil {
		delete(r.relays.streams, number)
		r.turnedAway.replace(source{true, identityOf(x.state)}, nil)
		x.stream, x.state, x.below = 0, disconnected(x.state)[0], disconnected(x.below...)
		x.state.LastSeen = timestamppb.New(now)
		switch {
		case x.state.GetStopped():
			x.settleAt = now
		case x.state.GetAgent():
			x.settleAt = now.Add(agentLostAfter)
		default:
			x.settleAt = now.Add(relayLostAfter)
		}
		r.relays.sweepBy(x.settleAt)
		r.relaysChanged()
	}
	r.mu.Unlock()
	r.expireRelays(now)
}

// RelayReported is MergeRelayReport for a caller that does not accept batches.
func (r *Registry) RelayReported(_ string, number uint64, report *musterv1.RelayReport, allowed func(group, node string) bool) {
	r.MergeRelayReport(number, report, allowed)
}

// MergeRelayReport merges a report on the stream with a number. allowed returns whether the relay may
// report on a data plane, or with an empty node on the group at all. unknown is for the relay's
// ReportSingly.
func (r *Registry) MergeRelayReport(number uint64, report *musterv1.RelayReport, allowed func(group, node string) bool) (unknown []*musterv1.DataPlaneSet) {
	now := r.cfg.Now()
	self, serving := r.mergeRelays(number, report, allowed, now)
	if self == nil {
		return nil
	}
	r.turnedAway.replace(source{true, identityOf(self)}, acceptedRefusals(self, report.GetTurnedAway(), allowed))
	r.setRelayVersions(serving)
	parts := splitReport(report.GetDataPlanes(), report.GetCohorts())
	if self.GetAgent() {
		for _, v := range self.GetGroups() {
			if _, ok := parts[v.GetGroup()]; !ok {
				parts[v.GetGroup()] = groupReport{} // its certificate may have changed
			}
		}
	}
	for groupID, reported := range parts {
		g := r.find(groupID)
		if g == nil || !allowed(groupID, "") {
			continue
		}
		reported.planes = slices.DeleteFunc(reported.planes, func(m *musterv1.DataPlane) bool { return !validNodeID(m.GetId()) || !allowed(groupID, m.GetId()) })
		for _, m := range reported.planes {
			r.traceReported(groupID, m)
		}
		r.mergePlanes(g, self, number, reported, now)
	}
	return r.unknownMembers(reporter{stream: number}, report.GetCohorts().GetCohorts())
}

// mergePlanes merges the data planes of a group that a relay reported.
func (r *Registry) mergePlanes(g *group, via *musterv1.RelayState, stream uint64, reported groupReport, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	of := g.viaRelays[identityOf(via)]
	if of == nil {
		of = map[string]*plane{}
		g.viaRelays[identityOf(via)] = of
	}
	from := reporter{stream: stream}
	r.mergeBatches(g, from, reported.batches)
	for _, m := range reported.planes {
		before := of[m.GetId()]
		if before == nil && len(of) >= relayPlaneLimit || !g.isSameGroup(m) || (before == nil || !before.live()) && r.isForgotten(m) {
			continue
		}
		p := planeOf(m, m.GetState() != offline)
		p.server, p.relayStream = r.cfg.Server, stream
		if via.GetAgent() && p.id == via.GetId() {
			p.agent, p.info.Address, p.certificate = true, via.GetAddress(), via.GetCertificate()
		}
		p.hops = append([]hop{{relay: via.GetId()}}, p.hops...)
		r.noteArrival(before, p)
		if before != nil {
			p.element, p.seq = before.element, before.seq
			p.element.Value = p
			g.removeReport(before)
		}
		of[p.id] = p
		r.noteKind(g, p)
		r.enrollReported(g, p, from, reported.numbers[m])
		r.markChanged(g, p)
		if !p.live() {
			g.newlyOffline++
		}
	}
	switch p := of[via.GetId()]; {
	case !via.GetAgent():
	case p == nil:
		r.awaitOfAgent(g, via, now)
	case !proto.Equal(p.certificate, via.GetCertificate()):
		p.certificate = via.GetCertificate()
		r.markChanged(g, p)
	}
	if g.newlyOffline > r.cfg.slack() {
		g.newlyOffline = 0
		g.removeExpired(now, r.cfg)
	}
	if len(reported.planes)+len(reported.batches) > 0 {
		g.wakeWaiters()
	}
}

// validNodeID checks the length of an id that a relay reports.
func validNodeID(id string) bool { return id != "" && len(id) <= 256 }

// mergeRelays merges the relays of a report, of which the first with the reporter's id is the
// reporter. It returns the reporter, or nil if that has a newer stream, and the relays whose
// versions are current.
func (r *Registry) mergeRelays(number uint64, report *musterv1.RelayReport, allowed func(group, node string) bool, now time.Time) (self *musterv1.RelayState, serving []*musterv1.RelayState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	x := r.relays.streams[number]
	if x == nil {
		return nil, nil
	}
	for _, m := range report.GetDataPlanes() {
		if _, known := x.reportedOn[m.GetGroup()]; !known && allowed(m.GetGroup(), "") {
			x.reportedOn[m.GetGroup()] = struct{}{}
		}
	}
	self = shallowCopy(x.state)
	self.LastSeen = timestamppb.New(now)
	reported := report.GetRelays()
	var progress []*musterv1.RelayedVersion // of the reporter, in a brief report
	var below []*musterv1.RelayState
	seenSelf := false
	for _, s := range reported[:min(len(reported), relayLimit)] {
		served := len(s.GetGroups())
		s.Groups = slices.DeleteFunc(s.GetGroups(), func(v *musterv1.RelayedVersion) bool { return !allowed(v.GetGroup(), "") })
		s.Certificate, s.FailingDependencies = wellFormed(s.GetCertificate()), dependency.Sanitize(s.GetFailingDependencies())
		switch {
		case !seenSelf && s.GetId() == self.GetId() && report.GetBrief():
			seenSelf, progress = true, s.GetGroups()
		case !seenSelf && s.GetId() == self.GetId():
			seenSelf = true
			self.Groups, self.Level, self.Stopped, self.Loopback = s.GetGroups(), s.GetLevel(), s.GetStopped(), s.GetLoopback()
			self.FailingDependencies = s.GetFailingDependencies()
			if self.GetCertificate() != nil && s.GetCertificate() != nil {
				self.Certificate = s.GetCertificate()
			}
		case self.GetAgent(), !validNodeID(s.GetId()), len(s.GetGroups()) == 0 && (served > 0 || self.GetScope() != ""):
			// The reporter may not report on this relay.
		default:
			if s.GetScope() == "" || !scopeWithin(s.GetScope(), self.GetScope()) {
				s.Scope = self.GetScope()
			}
			below = append(below, s)
		}
	}
	if report.GetBrief() {
		self.Groups = withVersions(self.GetGroups(), progress)
		x.state = self
		x.below, below = withProgress(x.below, below)
		r.progress.add(self, progress)
		serving = slices.DeleteFunc(slices.Clone(below), r.hasOwnStream)
		for _, s := range serving {
			r.progress.add(s, s.GetGroups())
		}
		return self, append(serving, &musterv1.RelayState{Id: self.GetId(), Connected: true, Groups: progress})
	}
	serving = slices.DeleteFunc(slices.Clone(below), r.hasOwnStream)
	// A relay that restarts forgets those that were below it.
	below = append(below, disconnected(missingFrom(below, x.below)...)...)
	below = below[:min(len(below), relayLimit-1)]
	if !sameStanding(self, x.state) || !slices.EqualFunc(below, x.below, sameStanding) {
		r.relaysChanged()
	} else {
		r.progress.add(self, changedVersions(x.state, self))
		for i, s := range below {
			if !r.hasOwnStream(s) {
				r.progress.add(s, changedVersions(x.below[i], s))
			}
		}
	}
	x.state, x.below = self, below
	return self, append(serving, self)
}

// hasOwnStream reports whether a relay is connected here, so that what others report of it is older. The caller holds r.mu.
func (r *Registry) hasOwnStream(s *musterv1.RelayState) bool {
	own := r.relays.attached[identityOf(s)]
	return own != nil && own.stream != 0
}

// sameStanding reports whether two reports of a relay agree in what must be saved and passed on
// promptly.
func sameStanding(a, b *musterv1.RelayState) bool {
	return a.GetId() == b.GetId() && a.GetConnected() == b.GetConnected() && proto.Equal(a.GetCertificate(), b.GetCertificate()) &&
		a.GetLevel() == b.GetLevel() && a.GetLoopback() == b.GetLoopback() && a.GetAgent() == b.GetAgent() && a.GetScope() == b.GetScope() &&
		slices.EqualFunc(a.GetGroups(), b.GetGroups(), func(x, y *musterv1.RelayedVersion) bool { return x.GetGroup() == y.GetGroup() }) &&
		slices.EqualFunc(a.GetFailingDependencies(), b.GetFailingDependencies(), func(x, y *musterv1.FailingDependency) bool { return proto.Equal(x, y) })
}

// groups returns a copy of reportedOn. For an agent it adds the groups that it serves, with or without its data plane.
func (x *relay) groups() map[string]struct{} {
	groups := maps.Clone(x.reportedOn)
	if x.state.GetAgent() {
		for _, v := range x.state.GetGroups() {
			groups[v.GetGroup()] = struct{}{}
		}
	}
	return groups
}

// setRelayVersions records which versions the connected ones of these relays serve. The others may
// serve newer ones, connected elsewhere.
func (r *Registry) setRelayVersions(states []*musterv1.RelayState) {
	for _, s := range states {
		for _, v := range s.GetGroups() {
			if g := r.find(v.GetGroup()); g != nil && s.GetConnected() {
				g.mu.Lock()
				g.setRelayVersion(s.GetId(), Version{Epoch: v.GetEpoch(), Revision: v.GetRevision()})
				g.mu.Unlock()
			}
		}
	}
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
			r.trace(groupID, m.GetId(), x, nil)
		}
		x.ResourceName = xds.Printable(x.GetResourceName(), nameLimit)
	}
}

// expireRelays marks the data planes that their relays no longer vouch for as offline, and removes
// expired relays. It returns at once when neither is due.
func (r *Registry) expireRelays(now time.Time) {
	r.mu.RLock()
	due := !now.Before(r.relays.sweepAt)
	r.mu.RUnlock()
	if !due {
		return
	}
	var settled []relay
	r.mu.Lock()
	r.relays.sweepAt = now.Add(sweepInterval)
	for identity, x := range r.relays.attached {
		switch {
		case x.settleAt.IsZero():
		case now.Before(x.settleAt):
			r.relays.sweepBy(x.settleAt)
		default:
			x.settleAt = time.Time{}
			settled = append(settled, *x)
			settled[len(settled)-1].reportedOn = x.groups() // it is read without the lock
			if x.stream == 0 {
				delete(r.relays.attached, identity)
				r.relays.gone = append(append(r.relays.gone, x.state), x.below...)
			}
		}
	}
	r.pruneGone(now)
	r.mu.Unlock()
	for _, x := range settled {
		for id := range x.reportedOn {
			if g := r.find(id); g != nil {
				r.settle(g, &x, now)
			}
		}
		if x.state.GetStopped() && !x.state.GetAgent() { // as long as after a crash
			r.awaitBelow(x.state, now, relayLostAfter)
		}
	}
}

// followAgent updates the offline data plane of an agent that has started without it, as when Envoy cannot
// start. It counts as stopped only if the agent has stopped again. The caller holds g.mu.
func (r *Registry) followAgent(g *group, agent *musterv1.RelayState, seen, now time.Time) {
	last := g.find(agent.GetId())
	if last == nil || last.live() || !last.agent || last.stopped == agent.GetStopped() || !last.seen.Before(seen) {
		return
	}
	p := planeOf(last.message(g, now, ListOptions{Types: true}), false) // last may be another server's
	p.server, p.hops, p.certificate = r.cfg.Server, []hop{{relay: p.id}}, agent.GetCertificate()
	if p.stopped, p.seen = agent.GetStopped(), seen; !p.stopped {
		p.awaitedUntil = last.awaitedUntil
	}
	r.adopt(g, p, seen)
}

// settle marks the data planes that a relay did not report on its open stream as offline.
func (r *Registry) settle(g *group, x *relay, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	identity, lastSeen := identityOf(x.state), x.state.GetLastSeen().AsTime()
	if x.stream != 0 {
		lastSeen = x.state.GetConnectedAt().AsTime()
	}
	of := g.viaRelays[identity]
	isOwn := func(v *musterv1.RelayedVersion) bool { return v.GetGroup() == g.id }
	if x.state.GetAgent() && of[x.state.GetId()] == nil && slices.ContainsFunc(x.state.GetGroups(), isOwn) {
		r.followAgent(g, x.state, lastSeen, now)
	}
	for id, p := range of {
		// The relay may have reconnected since x was copied.
		if x.stream != 0 && p.relayStream >= x.stream || x.stream == 0 && p.relayStream > x.lastStream {
			continue
		}
		if x.state.GetAgent() && x.state.GetStopped() {
			p.stopped, p.seen = true, lastSeen
		}
		if p.live() && !p.stopped && (x.stream != 0 || r.stopping.Load()) { // the relay, the agent or this server restarts
			p.awaitedUntil = lastSeen.Add(reconnectWithin)
		}
		delete(of, id)
		r.adopt(g, p, lastSeen)
	}
	if of == nil {
		return
	}
	if len(of) == 0 {
		delete(g.viaRelays, identity)
	}
	g.boundOffline(now, r.cfg)
	g.wakeWaiters()
}
