package session

import (
	"slices"
	"time"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// order is how far the routes of an ADS stream may go.
type order struct {
	// clustersReady is the newest snapshot whose clusters the client has: routes may refer
	// to them. Nil until the client has the first clusters.
	clustersReady *snapshot.Snapshot
	// extensionsSent is the newest snapshot, up to clustersReady, whose extension
	// configurations were sent. Nil until there is one.
	extensionsSent *snapshot.Snapshot
	// returning: the client has resources from an earlier stream.
	returning bool
}

// ordered reports whether routes wait for clusters, and removals for routes.
func (s *Session) ordered() bool {
	return s.client.OnlyType == "" && !s.atomic && s.client.Family != GRPC
}

// sendable returns the snapshot that a type may be brought to; nil while it has to wait.
func (s *Session) sendable(t *typeState) *snapshot.Snapshot {
	to := s.newest
	switch {
	case s.atomic:
		to = s.pinned
		if t.phase == phaseManifest && !s.allSentBut(t) {
			return nil
		}
	case s.awaitsStep(t), s.yieldsToEndpoints(t):
		return nil
	case s.newest.HostsOnly() && s.rests(t): // closed routes need no cluster
	case t.typeURL == wire.EndpointType && s.takesSteps():
		to = s.published // they decide nothing about admission
	case t.typeURL == wire.RuntimeType && (s.order.extensionsSent != nil || s.settling(s.began)):
		// With the routes, so that an Envoy counts requests for a rollout's cohort only once it has the
		// candidate. A new Envoy does not wait: it asks for nothing else until it has its runtime layers.
		to = s.order.extensionsSent
	case s.ordered() && t.phase == phaseRoutes:
		to = s.order.clustersReady
		if !t.removedLast {
			to = s.order.extensionsSent
		}
	}
	to = s.withinStep(t, to)
	if to == nil || t.acked.floor != nil && to.Version().Less(t.acked.floor.Version()) || s.awaitsShardedRoutes(t, to) {
		return nil
	}
	return to
}

// allSentBut reports whether all other types were sent everything of the pinned snapshot.
func (s *Session) allSentBut(manifest *typeState) bool {
	for _, t := range s.types {
		if t == manifest {
			continue
		}
		if len(t.queue) > 0 || t.acked.snapshot != s.pinned && t.push.snapshot != s.pinned {
			return false
		}
	}
	return true
}

// updateClustersReady follows the acknowledgements of clusters, or the time limit for them.
func (s *Session) updateClustersReady(now time.Time) {
	to, ready := s.newest, s.order.clustersReady
	if s.awaitsClusters(now) || ready == nil && s.awaitsEndpoints(now) {
		return
	}
	cds := s.find(wire.ClusterType)
	if cds != nil && (cds.acked.snapshot == nil || cds.acked.snapshot != s.newest && !cds.acked.set.Same(s.newestSet(cds.typeURL))) {
		to = cds.acked.snapshot
		if cds.push.snapshot != nil && !now.Before(s.answerDue(cds.push.began, s.cfg.Timing.Gate)) {
			to = cds.push.snapshot // waited long enough
		}
	}
	if to != nil && (ready == nil || !to.Version().Less(ready.Version())) {
		s.order.clustersReady = to
	}
}

// updateExtensionsSent follows the sending of extension configurations. Their answer need not
// come first, for Envoy applies the responses of a stream in order.
func (s *Session) updateExtensionsSent(now time.Time) {
	to := s.order.clustersReady
	if to == nil || s.order.extensionsSent == nil && s.awaitsExtensions(now) {
		return
	}
	if t := s.find(wire.ExtensionConfigType); t != nil {
		set, of := t.acked.set, t.acked.snapshot
		if t.push.set != nil {
			set, of = t.push.set, t.push.snapshot
		}
		switch {
		case len(t.inFlight) > 0 && !now.Before(s.answerDue(t.inFlight[0].sent, s.cfg.Timing.Gate)): // waited long enough
		case of == nil, t.push.set != nil && len(t.queue) > 0:
			return
		case !set.Same(to.Set(t.typeURL, s.client.View)):
			to = of
		}
	}
	if s.order.extensionsSent == nil || !to.Version().Less(s.order.extensionsSent.Version()) {
		s.order.extensionsSent = to
	}
}

// gateDeadline returns when routes cease to wait for the answer to the responses of a type;
// zero when none waits.
func (s *Session) gateDeadline(t *typeState) time.Time {
	if !s.ordered() || !s.asksForRoutes() {
		return time.Time{}
	}
	ready := s.order.clustersReady
	switch {
	case t.typeURL == wire.ClusterType && t.push.snapshot != nil && (ready == nil || ready.Version().Less(t.push.snapshot.Version())):
		return s.answerDue(t.push.began, s.cfg.Timing.Gate)
	case t.typeURL == wire.ExtensionConfigType && ready != nil && s.order.extensionsSent != ready:
		return s.answerDue(t.inFlight[0].sent, s.cfg.Timing.Gate)
	}
	return time.Time{}
}

// asksForRoutes reports whether the client subscribes to a type that waits for clusters.
func (s *Session) asksForRoutes() bool {
	return slices.ContainsFunc(s.types, func(t *typeState) bool { return t.phase == phaseRoutes })
}

// settling reports whether an Envoy that came back may not have asked for all its types yet.
func (s *Session) settling(now time.Time) bool {
	return s.client.Family == Envoy && s.order.returning && s.client.OnlyType == "" && now.Before(s.settleAt)
}

// settleDeadline returns when routes cease to wait for such an Envoy; zero when none waits.
func (s *Session) settleDeadline() time.Time {
	if !s.asksForRoutes() {
		return time.Time{}
	}
	end := s.settleAt
	before := end.Add(-1)
	if s.order.clustersReady == nil && (s.awaitsClusters(before) || s.awaitsEndpoints(before)) ||
		s.order.clustersReady != nil && s.order.extensionsSent == nil && s.awaitsExtensions(before) {
		return end
	}
	return time.Time{}
}

// awaitsClusters reports whether the client is about to ask for its clusters, which may be
// out of date.
func (s *Session) awaitsClusters(now time.Time) bool {
	return s.settling(now) && s.find(wire.ClusterType) == nil
}

// awaitsEndpoints reports whether the client is about to ask for endpoints, or to be sent
// them. Where its last stream broke between a cluster and the cluster's endpoints, it shows
// the cluster like any other, and only its request for endpoints shows the gap.
func (s *Session) awaitsEndpoints(now time.Time) bool {
	if !s.settling(now) {
		return false
	}
	eds := s.find(wire.EndpointType)
	if eds == nil {
		return s.newestSet(wire.EndpointType).Len() > 0
	}
	return len(eds.requested) > 0 || len(eds.queue) > 0
}

// awaitsExtensions reports whether the client is about to ask for its extension
// configurations, which it may do after it asked for its routes.
func (s *Session) awaitsExtensions(now time.Time) bool {
	return s.settling(now) && s.find(wire.ExtensionConfigType) == nil && s.newestSet(wire.ExtensionConfigType).Len() > 0
}
