package rollout

import (
	"maps"
	"slices"
)

// worse describes how the cohort looks worse than what it is compared with, or returns "". That is every finding that
// keeps a step from passing, except a mere lack of requests.
func (j *Judge) worse(s *situation, gates []finding) string {
	var worst finding
	for _, f := range gates {
		if f.result >= undecided && !f.missing && f.result > worst.result {
			worst = f
		}
	}
	lacksRequests, counted := s.worst.result == undecided, !j.acked.IsZero() && !j.countsPending(s)
	switch {
	case worst.result != off:
		return worst.String()
	case counted && (s.silent || (lacksRequests && j.silent(s.traffic, s.now, likelyCount))):
		return silence
	case lacksRequests:
		return s.traffic.suspicion()
	}
	return ""
}

// suspicion describes a rise among requests that are too few for any rule, or returns "". The gates pass such a rise
// only because the step then waits for more requests.
func (c comparison) suspicion() string {
	routed := c.own.requests() - min(c.own.requests(), c.own[""].GetRequests())
	for _, route := range slices.Sorted(maps.Keys(c.own)) {
		if route == "" || route == allRoutes || !c.scope.reaches(route) {
			continue
		}
		for _, m := range measures() {
			f, margin := c.shown(m, route), c.margin(m.gate)
			if f.reference.all == 0 && m.gate != gateErrors { // a route may be slow, guarded or a redirect by design
				if m.gate == gateLatency || m.intended {
					continue
				}
				margin = max(margin, absoluteShare)
			}
			notable := f.own.bad >= likelyCount || 2*f.own.bad >= routed
			if f.result != off && notable && f.rise() > margin {
				f.result = undecided
				return f.String()
			}
		}
	}
	return ""
}
