package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// volumeMargin is the share of a route's requests that may be missing. Traffic varies by itself.
	volumeMargin = 0.4
	// unroutedMargin is by how much the share of requests without a route may rise.
	unroutedMargin = 0.01
	// stragglers is the share of a route's requests that may still arrive after it has vanished.
	stragglers = 0.1
	// youth is how long after the cohort's acknowledgement a step is young.
	youth = 30 * time.Second
)

// volume finds requests that no longer arrive, as after failed handshakes or the deletion of a route. That may be
// intended, so it never fails.
func (c comparison) volume() finding {
	gate := finding{gate: gateVolume, route: allRoutes, result: passed}
	gate.own.all, gate.reference.all = c.own.requests(), c.rest.requests()
	if c.margin(gateVolume) == 0 {
		gate.result = off
		return gate
	}
	routes := slices.AppendSeq(slices.Collect(maps.Keys(c.rest)), maps.Keys(c.ownBefore))
	routes = slices.DeleteFunc(routes, func(route string) bool { return route == "" || !c.scope.reaches(route) })
	slices.Sort(routes)
	routes = slices.Compact(routes)
	for _, route := range routes {
		n := len(routes)
		if isSum(route) {
			n = 1
		}
		gate = gate.worse(c.volumeOf(route, likely(n)))
	}
	gate = gate.worse(c.unrouted())
	if f := c.strays(); f.result > gate.result { // the other findings are more exact
		return f
	}
	return gate
}

// shareOfAll compares the share of some requests among all with the rest, or else with the baseline.
func (c comparison) shareOfAll(count func(side) uint64) finding {
	of := func(s side) share { return share{count(s), s.requests()} }
	f := finding{gate: gateVolume, result: passed, contrast: contrast{of(c.own), of(c.rest), false, of(c.ownBefore), of(c.restBefore)}}
	if f.reference.all == 0 {
		f.reference, f.past = f.ownBefore, true
	}
	return f
}

// unrouted finds more requests without a route while a changed or deleted route has none. They may be that route's,
// even if it has too few elsewhere to tell.
func (c comparison) unrouted() finding {
	f := c.shareOfAll(func(s side) uint64 { return s[""].GetDenied() })
	roseEarly := c.young && f.own.bad >= likelyCount && f.rise() > unroutedMargin
	rose := f.likelyRose(unroutedMargin, likely(1)) || f.outgrew(unroutedMargin) || roseEarly
	if f.reference.all == 0 || !rose {
		return f
	}
	few := stragglers * float64(f.own.bad)
	if c.young {
		few = float64(f.own.bad)
	}
	for _, route := range slices.Concat(c.scope.Deleted, c.scope.Changed) {
		elsewhere := unsuccessful(cmp.Or(c.rest[route], c.ownBefore[route]))
		dead := elsewhere.all >= fewRequests && elsewhere.bad == elsewhere.all
		if !dead && float64(c.own.sum(append([]string{route}, c.scope.takers[route]...)).GetRequests()) <= few {
			f.route, f.result = route, undecided
			f.why = fmt.Sprintf("route %s had next to no requests in the cohort, and %.1f%% of the cohort's requests match no route instead of %.1f%%", route, 100*f.own.value(), 100*f.reference.value())
			break
		}
	}
	return f
}

// volumeOf compares the requests of a route, and of the changed routes that may have taken them, with what is expected.
func (c comparison) volumeOf(route string, z float64) finding {
	routes := append([]string{route}, c.scope.takers[route]...)
	own, rest, before := c.own.sum(routes), c.rest.sum(routes), c.ownBefore.sum(routes)
	f := finding{gate: gateVolume, route: route, result: passed}
	f.reference.all = rest.GetRequests()
	if used := unsuccessful(rest).others().bad + unsuccessful(before).others().bad; used > 0 && c.scope.dropped(route) { // no need to wait for the loss
		f.result, f.own = c.shortfall(used >= certainCount, true), share{used, used}
		f.why = fmt.Sprintf("the change deletes route %s, which had %d successful requests on the stable side", route, used)
		return f
	}
	// Each test returns how many requests of some kind it expects, and whether fewer came: clearly, or so far.
	type count = func(*musterv1.RouteTraffic) uint64
	var tests []func(count) (expected float64, _ result)
	if before != nil && c.ownBefore.micros() > 0 && c.own.micros() > 0 {
		tests = append(tests, func(n count) (float64, result) {
			scale := c.own.micros() / c.ownBefore.micros() * c.trend(routes)
			expected, came, now := scale*float64(n(before)), float64(n(own)), share{n(own), n(own) + n(before)}
			measurable := n(before) >= fewRequests/2 || came <= stragglers*expected
			return expected, c.shortfall(
				measurable && came < (1-volumeMargin)*expected && now.bound(z) < scale/(1+scale),
				came < (1-volumeMargin/2)*expected && now.bound(z/2) < scale/(1+scale))
		})
	}
	weakBaseline := len(tests) == 0 || before.GetRequests() < fewRequests
	bothCounted := rest != nil && c.own.requests() > 0
	if weakBaseline && bothCounted && !c.alwaysRare(routes) {
		tests = append(tests, func(n count) (float64, result) {
			here, there := share{n(own), c.own.requests()}, share{n(rest), c.rest.requests()}
			halved := here.value() < there.value()/2
			return there.value() * float64(here.all), c.shortfall(halved && here.minus(there, max(z, certain)) < 0, halved && here.minus(there, z/2) < 0)
		})
	}
	for _, test := range tests {
		// Refused requests that stay away are no loss, and the other gates judge those that still arrive.
		expected, all := test((*musterv1.RouteTraffic).GetRequests)
		if _, successes := test(func(t *musterv1.RouteTraffic) uint64 { return unsuccessful(t).others().bad }); min(all, successes) > f.result {
			n := uint64(math.Round(expected))
			f.result, f.own = min(all, successes), share{n - min(n, own.GetRequests()), n}
			f.weight = f.own.value()
			f.why = fmt.Sprintf("%s had %d requests in the cohort instead of about %d", where(route), own.GetRequests(), n)
		}
	}
	return f
}

// shortfall grades missing requests. A suspicion keeps only a young step from passing, whose first requests may still
// have met the stable side. Later it would only measure the noise of the baseline.
func (c comparison) shortfall(certainly, perhaps bool) result {
	switch {
	case certainly:
		return held
	case perhaps && c.young:
		return undecided
	}
	return passed
}

// trend returns to which share of their baseline the requests of some routes have fallen in the rest; at most 1.
func (c comparison) trend(routes []string) float64 {
	before := float64(c.restBefore.sum(routes).GetRequests())
	if before == 0 || c.rest.micros() == 0 || c.restBefore.micros() == 0 {
		return 1
	}
	return min(1, float64(c.rest.sum(routes).GetRequests())/c.rest.micros()/(before/c.restBefore.micros()))
}

// alwaysRare reports whether the baseline shows that these data planes never had the rest's requests for some routes.
func (c comparison) alwaysRare(routes []string) bool {
	own, rest := share{c.ownBefore.sum(routes).GetRequests(), c.ownBefore.requests()}, share{c.rest.sum(routes).GetRequests(), c.rest.requests()}
	return own.all > 0 && own.minus(rest, usual) < 0
}
