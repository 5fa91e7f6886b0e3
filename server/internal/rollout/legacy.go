package rollout

import (
	"slices"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/impact"
)

// legacyTraffic returns what a change may do to requests in a group below level.EvidenceGates.
func legacyTraffic(d impact.Difference, l level.Level) impact.Traffic {
	t := d.Traffic()
	if !l.Has(level.RolloutDeadlines) { // every change waits for traffic
		t.Changed, t.Added = slices.Sorted(slices.Values(slices.Concat(t.Changed, t.Added))), nil
		t.Wide = t.Wide || len(t.Changed)+len(t.Deleted) == 0
	}
	return t
}

// measureAt returns the measure by which a route is judged. Below level.GatedRedirects the gate `refused` leaves out
// redirects, except where a guard changes: a redirect to a login is that guard's refusal.
//
// Redirects still count as unsuccessful, so they never make other refusals or errors look like a repair.
func (s *scope) measureAt(m measure, route string) measure {
	if m.gate != gateRefused || s.level.Has(level.GatedRedirects) || s.guarded(route) {
		return m
	}
	of := m.of
	m.of = func(t *musterv1.RouteTraffic) share {
		return of(&musterv1.RouteTraffic{Requests: t.GetRequests(), Classified: t.GetClassified(), Denied: t.GetDenied(), Refused: t.GetRefused()})
	}
	return m
}
