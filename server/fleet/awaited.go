package fleet

import (
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// A data plane that lost its connection because its server or relay went away is offline, but still serves. A wait
// that passed without it would claim a revision that it lacks, so it is awaited for a while.

// reconnectWithin covers the longest backoff of Envoy and of muster's data planes, 30 s, and a connection.
const reconnectWithin = 35 * time.Second

// longestAbsence is how long a server or relay may have been away for its data planes to be awaited. After that, as
// when an old copy of a disk is started, most of them are gone, and every wait would fail for nothing.
const longestAbsence = 24 * time.Hour

// Stopping records that this server is about to close its streams. Their data planes are then awaited.
func (r *Registry) Stopping() { r.stopping.Store(true) }

// Arrivals returns a number that rises when a data plane connects, at any server.
func (r *Registry) Arrivals() uint64 { return r.arrivals.Load() }

// noteArrival counts a reported data plane that was not connected before. before may be nil.
func (r *Registry) noteArrival(before, p *plane) {
	if p.live() && (before == nil || !before.live()) {
		r.arrivals.Add(1)
	}
}

// awaited reports whether a wait must count the data plane although it is offline.
func (p *plane) awaited(now time.Time) bool {
	return !p.live() && now.Before(p.awaitedUntil)
}

// awaitReported takes over for how long another server awaits a data plane. Their clocks may differ.
func (p *plane) awaitReported(m *musterv1.DataPlane, now time.Time) {
	if m.GetAwaitedFor() != nil {
		p.awaitedUntil = now.Add(min(m.GetAwaitedFor().AsDuration(), reconnectWithin))
	}
}

// awaitRestarted awaits the data planes of another server that has restarted, which reports them only once it is ready.
// The caller holds g.mu, and removes that server's reports afterwards.
func (r *Registry) awaitRestarted(g *group, server string, heard, now time.Time) {
	for _, p := range g.remote[server] {
		if p.live() || p.awaited(now) {
			p.awaitedUntil = now.Add(reconnectWithin)
			r.adopt(g, p, heard)
		}
	}
}

// awaitBelow awaits the data planes that were lost with a relay, as it was last seen.
func (r *Registry) awaitBelow(relay *musterv1.RelayState, now time.Time, within time.Duration) {
	since := relay.GetLastSeen().AsTime()
	if now.Sub(since) > longestAbsence {
		return
	}
	if relay.GetStopped() { // it has reported them as lost a moment before
		since = since.Add(-relayLostAfter)
	}
	for _, served := range relay.GetGroups() {
		g := r.find(served.GetGroup())
		if g == nil {
			continue
		}
		g.mu.Lock()
		var lost []*plane
		for _, p := range g.all() {
			if !p.live() && !p.stopped && !p.seen.Before(since) && slices.ContainsFunc(p.hops, func(h hop) bool { return h.relay == relay.GetId() }) {
				lost = append(lost, p)
			}
		}
		for _, last := range lost {
			p := planeOf(last.message(g, now, ListOptions{Types: true}), false) // last may be another server's
			p.awaitedUntil = now.Add(within)
			r.adopt(g, p, p.seen)
		}
		g.mu.Unlock()
	}
}

// awaitOfAgent awaits the data plane of an agent that has started again and does not report it yet. It does so even
// after a clean stop, because an Envoy that the agent does not run has kept serving. The caller holds g.mu.
func (r *Registry) awaitOfAgent(g *group, agent *musterv1.RelayState, now time.Time) {
	last, back := g.find(agent.GetId()), agent.GetConnectedAt().AsTime()
	until := back.Add(reconnectWithin)
	if agent.GetStopped() || !now.Before(until) || last == nil || last.live() || !last.agent || last.awaited(now) || back.Sub(last.seen) > longestAbsence {
		return
	}
	p := planeOf(last.message(g, now, ListOptions{Types: true}), false) // last may be another server's
	p.awaitedUntil = until
	r.adopt(g, p, p.seen)
}

// awaitReturned awaits the data planes of a relay that connects after it was gone. For agents see awaitOfAgent.
func (r *Registry) awaitReturned(s *musterv1.RelayState, now time.Time) {
	if s.GetAgent() {
		return
	}
	reports := r.relayReports(false)
	if i := slices.IndexFunc(reports, func(o relayReport) bool { return identityOf(o.RelayState) == identityOf(s) }); i >= 0 && !reports[i].GetConnected() {
		r.awaitBelow(reports[i].RelayState, now, reconnectWithin)
	}
}
