package fleet

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

// Presence is Report without batches.
func (r *Registry) Presence(since uint64) (planes []*musterv1.DataPlane, until uint64, more bool) {
	report := r.Report(since, false)
	return report.DataPlanes, report.Until, report.More
}

// MergePeer is MergePeerReport without batches.
func (r *Registry) MergePeer(server, instance string, planes []*musterv1.DataPlane) (complete bool) {
	complete, _ = r.MergePeerReport(server, instance, planes, nil)
	return complete
}

// MergePeerReport merges the data planes that another server reported. instance changes when that
// server restarts, which invalidates its earlier reports. complete is false when data planes were
// skipped, because this server does not have their group yet: the caller should then request
// everything again. unknown is for the other server's ReportSingly.
func (r *Registry) MergePeerReport(server, instance string, planes []*musterv1.DataPlane, batches *musterv1.Cohorts) (complete bool, unknown []*musterv1.DataPlaneSet) {
	from := reporter{server: server}
	r.mu.Lock()
	was, known := r.instances[server]
	fresh, heard := was != instance, r.heard[server]
	r.instances[server], r.heard[server] = instance, r.cfg.Now()
	r.mu.Unlock()
	if fresh {
		for _, g := range r.allGroups() {
			g.mu.Lock()
			if was != "" {
				r.awaitRestarted(g, server, heard, r.cfg.Now())
			}
			g.removePeer(server)
			g.mu.Unlock()
		}
	}
	complete = !known || was != "" // an empty instance: Created removed earlier reports
	for id, reported := range splitReport(planes, batches) {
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
		r.mergeBatches(g, from, reported.batches)
		for _, m := range reported.planes {
			if !g.isSameGroup(m) {
				complete = false
				continue
			}
			g.removeReport(of[m.GetId()])
			if r.isForgotten(m) {
				delete(of, m.GetId())
				continue
			}
			p := planeOf(m, m.GetState() != offline)
			p.awaitReported(m, r.cfg.Now())
			r.noteArrival(of[p.id], p)
			of[p.id] = p
			r.noteKind(g, p)
			r.enrollReported(g, p, from, reported.numbers[m])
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
	return complete, r.unknownMembers(from, batches.GetCohorts())
}

// removePeer removes the data planes that another server reported.
func (g *group) removePeer(server string) {
	for _, p := range g.remote[server] {
		g.removeReport(p)
	}
	delete(g.remote, server)
}

// isSameGroup reports whether a data plane belongs to this group, not to a deleted one with
// the same id.
func (g *group) isSameGroup(m *musterv1.DataPlane) bool {
	return m.GetGroupCreatedAt() == nil || g.created.IsZero() || m.GetGroupCreatedAt().AsTime().Equal(g.created)
}

// PeerLost marks the data planes and relays of an unreachable server as offline. This server
// remembers them from then on, as that one may never come back.
func (r *Registry) PeerLost(server string) {
	now := r.cfg.Now()
	r.mu.Lock()
	heard := r.heard[server]
	r.relays.gone = append(r.relays.gone, disconnected(r.relays.ofPeers[server]...)...)
	r.relays.sweepBy(now)
	delete(r.instances, server) // request everything when it is back
	delete(r.heard, server)
	delete(r.relays.ofPeers, server)
	delete(r.peerDependencies, server)
	r.mu.Unlock()
	r.relaysChanged()
	r.turnedAway.replace(source{id: server}, nil)
	for _, g := range r.allGroups() {
		g.mu.Lock()
		for _, p := range g.remote[server] {
			if p.live() {
				p.awaitedUntil = heard.Add(reconnectWithin)
			}
			r.adopt(g, p, heard)
		}
		delete(g.remote, server)
		g.removeExpired(now, r.cfg)
		g.wakeWaiters()
		g.mu.Unlock()
	}
}

// Export returns the data planes and relays below this server, to save them on disk. It includes the data planes that
// are connected to other servers, or awaited there: those servers may not start again before a wait.
func (r *Registry) Export() *musterv1.RememberedFleet {
	now := r.cfg.Now()
	f := &musterv1.RememberedFleet{At: timestamppb.New(now), Relays: r.RelayStates()}
	for _, g := range r.allGroups() {
		g.mu.Lock()
		local := g.local()
		for id, p := range g.all() {
			if !p.live() && !p.awaited(now) {
				if p = local[id]; p == nil {
					continue
				}
			}
			m := p.message(g, now, ListOptions{})
			m.Refusals, m.Lag, m.Warnings, m.FailingDependencies = nil, nil, nil, nil
			if p.live() {
				m.LastSeen = f.GetAt()
			}
			f.DataPlanes = append(f.DataPlanes, m)
		}
		g.mu.Unlock()
	}
	return f
}

// Changes returns a number that rises with every change of this server's data planes and relays.
func (r *Registry) Changes() uint64 {
	r.expireRelays(r.cfg.Now())
	return r.seq.Load()
}

// Import adds the data planes and relays that an earlier process exported, as offline. It skips those
// that have reconnected, and those of groups that are not published. Those that were connected or awaited are awaited.
func (r *Registry) Import(f *musterv1.RememberedFleet) {
	r.mu.Lock()
	r.relays.gone = append(r.relays.gone, disconnected(f.GetRelays()...)...)
	r.mu.Unlock()
	r.progress.reset()
	recent := r.cfg.Now().Sub(f.GetAt().AsTime()) <= longestAbsence
	for id, planes := range byGroup(f.GetDataPlanes()) {
		g := r.find(id)
		if g == nil {
			continue
		}
		g.mu.Lock()
		for _, m := range planes {
			if g.planes[m.GetId()] == nil && g.isSameGroup(m) && !r.isForgotten(m) {
				p := planeOf(m, false)
				if recent && (m.GetState() != offline || m.GetAwaitedFor() != nil) {
					p.awaitedUntil = r.cfg.Now().Add(reconnectWithin)
				}
				g.planes[p.id] = p
				r.noteKind(g, p)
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
		id:          m.GetId(),
		server:      m.GetServer(),
		elsewhere:   away,
		stopped:     m.GetOfflineReason() == reasonStopped,
		agent:       m.GetAgent(),
		certificate: wellFormed(m.GetCertificate()),
		self:        selfReportOf(m),

		// The receiver adds these warnings itself.
		warnings: slices.DeleteFunc(slices.Clone(m.GetWarnings()), func(w string) bool { return isAheadWarning(w) || isVulnerability(w) }),
		hops:     hopsOf(m),
		info: &xds.Stream{
			Group: m.GetGroup(), Node: m.GetId(), UserAgent: xds.Printable(m.GetUserAgent(), 100), Protocol: m.GetProtocol(), Address: m.GetAddress(),
			Level: m.GetLevel(), Labels: node.SanitizeLabels(m.GetLabels()), Stageable: m.GetStageable(),
		},
		acked:     Version{Epoch: m.GetEpoch(), Revision: m.GetRevision()},
		connected: m.GetConnectedAt().AsTime(),
		seen:      m.GetLastSeen().AsTime(),
	}
	if m.GetAckedAt() != nil {
		p.ackedAt = m.GetAckedAt().AsTime()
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
