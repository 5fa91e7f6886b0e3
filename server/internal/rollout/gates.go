package rollout

import (
	"maps"
	"math"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The gates, and their results.
const (
	gateErrors  = "errors"
	gateDenied  = "denied"
	gateLatency = "latency"

	pass  = "pass"
	fail  = "fail"
	off   = "off"
	quiet = "too little traffic"
)

const (
	// allRoutes is the sum of a side. It shows what no single route does, such as the 404s of a deleted one.
	allRoutes = "*"
	// certain is the confidence of a failure, in standard deviations. It is high because every route is tested
	// again every second. An excess that is only likely makes the step wait for more traffic.
	certain, likely = 4, 3
	// The bounds are too narrow for small counts, so each confidence also needs so many bad requests. Otherwise
	// one error on a rarely used route would fail a gate.
	certainCount, likelyCount = 5, 3
	// maxRoutes bounds the routes of a side, whose names data planes report. Others count only in the sum.
	maxRoutes = 100_000
	// buckets is the length of RouteTraffic.latency. Each bound is at least twice the one before.
	buckets = 12
	// fastBuckets are those up to 25 ms, which never count as slow.
	fastBuckets = 3
)

// side is the traffic of the cohort or of the rest, by route.
type side map[string]*musterv1.RouteTraffic

func (s side) add(routes []*musterv1.RouteTraffic) {
	for _, t := range routes {
		for _, route := range []string{allRoutes, t.GetRoute()} {
			if s[route] == nil && len(s) < maxRoutes {
				s[route] = &musterv1.RouteTraffic{}
			}
			if sum := s[route]; sum != nil {
				addTraffic(sum, t)
			}
		}
	}
}

func addTraffic(sum, t *musterv1.RouteTraffic) {
	sum.Requests, sum.Errors, sum.Denied = sum.GetRequests()+t.GetRequests(), sum.GetErrors()+t.GetErrors(), sum.GetDenied()+t.GetDenied()
	if sum.Latency == nil {
		sum.Latency = make([]uint64, buckets)
	}
	for i, n := range t.GetLatency() {
		sum.Latency[min(i, buckets-1)] += n
	}
}

// requests returns those of some routes, or of all for nil.
func (s side) requests(routes []string) (n uint64) {
	if routes == nil {
		return s[allRoutes].GetRequests()
	}
	for _, route := range routes {
		n += s[route].GetRequests()
	}
	return n
}

// share is a number of bad requests among all.
type share struct{ bad, all uint64 }

func (s share) value() float64 { return math.Min(1, float64(s.bad)/math.Max(1, float64(s.all))) }

// bound returns the Wilson score bound at z standard deviations, the lower one for a negative z.
func (s share) bound(z float64) float64 {
	p, n := s.value(), float64(s.all)
	return (p + z*z/(2*n) + z*math.Sqrt(p*(1-p)/n+z*z/(4*n*n))) / (1 + z*z/n)
}

// exceeds returns by how much s is above another share at least, with a confidence of z standard deviations.
func (s share) exceeds(other share, z float64) float64 { return s.bound(-z) - other.bound(z) }

// shares returns what a gate counts as bad on both sides.
func shares(gate string, cohort, rest *musterv1.RouteTraffic) (share, share) {
	switch gate {
	case gateErrors:
		return share{cohort.GetErrors(), cohort.GetRequests()}, share{rest.GetErrors(), rest.GetRequests()}
	case gateDenied:
		return share{cohort.GetDenied(), cohort.GetRequests()}, share{rest.GetDenied(), rest.GetRequests()}
	}
	// A request is slow if it takes more than twice the bound of the rest's 90th percentile.
	p90 := 0
	for slower(rest, p90+1).value() > 0.1 {
		p90++
	}
	first := min(max(p90+2, fastBuckets), buckets-1)
	return slower(cohort, first), slower(rest, first)
}

// slower returns the share of requests in a bucket and those above.
func slower(t *musterv1.RouteTraffic, bucket int) (s share) {
	for i, n := range t.GetLatency() {
		if s.all += n; i >= bucket {
			s.bad += n
		}
	}
	return s
}

// sides is the traffic of a period.
type sides struct{ cohort, rest side }

func newSides() sides { return sides{side{}, side{}} }

// evaluate compares the sides. A gate fails if the cohort certainly exceeds the rest by more than the plan allows,
// on one route or on all together. It passes only with enough traffic on the changed routes, and if no excess is
// even likely. changed is sorted; nil means all routes.
func (s sides) evaluate(plan *musterv1.RolloutPlan, changed []string) []*musterv1.RolloutGate {
	least := uint64(plan.GetRequests())
	routes := slices.Sorted(maps.Keys(s.cohort))
	var gates []*musterv1.RolloutGate
	for _, g := range []struct {
		name   string
		margin float64
	}{{gateErrors, plan.GetErrors()}, {gateDenied, plan.GetDenied()}, {gateLatency, plan.GetLatency()}} {
		result := func(result, route string, c, r share) *musterv1.RolloutGate {
			return &musterv1.RolloutGate{Name: g.name, Result: result, Route: route, CohortShare: c.value(), RestShare: r.value(), CohortRequests: c.all, RestRequests: r.all}
		}
		c, r := shares(g.name, s.cohort[allRoutes], s.rest[allRoutes])
		gate, worst := result(quiet, allRoutes, c, r), g.margin/100
		if g.margin == 0 {
			gates = append(gates, result(off, allRoutes, c, r))
			continue
		}
		if s.enough(least, changed) && s.missed(changed) == "" {
			gate.Result = pass
		}
		for _, route := range routes {
			baseline := s.rest[route]
			if baseline == nil && g.name == gateErrors { // a new route may be slow or guarded by design, but not broken
				baseline = s.rest[allRoutes]
			}
			c, r := shares(g.name, s.cohort[route], baseline)
			if c.bad < likelyCount || r.all == 0 {
				continue
			}
			excess := c.exceeds(r, certain)
			namesIt := excess == worst && gate.GetResult() == fail && gate.GetRoute() == allRoutes // the only busy route
			if c.bad >= certainCount && (excess > worst || namesIt) {
				gate, worst = result(fail, route, c, r), excess
			}
			// Among many rarely used routes, one always looks bad by chance.
			_, isChanged := slices.BinarySearch(changed, route)
			if gate.GetResult() == pass && (isChanged || c.all >= least) && c.exceeds(r, likely) > worst {
				gate = result(quiet, route, c, r)
			}
		}
		gates = append(gates, gate)
	}
	return gates
}

// enough reports whether the cohort had so many requests on the changed routes, and the rest on any.
func (s sides) enough(least uint64, changed []string) bool {
	return s.cohort.requests(changed) >= least && s.rest.requests(nil) >= least
}

// unused returns the changed routes without a request in the cohort.
func (s sides) unused(changed []string) []string {
	return slices.DeleteFunc(slices.Clone(changed), func(route string) bool { return s.cohort[route].GetRequests() > 0 })
}

// missed returns a changed route that is so busy in the rest that chance does not explain why it is unused in the
// cohort; empty if there is none. If it no longer matches, its 404s can be too few to fail the gate of all routes.
func (s sides) missed(changed []string) string {
	none := share{0, s.cohort.requests(nil)}
	for _, route := range s.unused(changed) {
		if (share{s.rest[route].GetRequests(), s.rest.requests(nil)}).exceeds(none, certain) > 0 {
			return route
		}
	}
	return ""
}
