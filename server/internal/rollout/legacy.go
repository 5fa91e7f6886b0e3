package rollout

import (
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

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
