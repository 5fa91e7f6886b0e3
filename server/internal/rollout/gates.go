package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The gates, in the order of RolloutProgress.gates.
const (
	gateErrors       = "errors"
	gateDenied       = "denied"
	gateLatency      = "latency"
	gateRefused      = "refused"
	gateVolume       = "volume"
	gateDependencies = "dependencies"
)

// result is the state of a gate. A higher one takes precedence.
type result int

const (
	off result = iota
	passed
	// undecided waits for more traffic.
	undecided
	// held waits for an approval, because the difference is clear but may be intended.
	held
	// guarded is held for a changed guard, which no deadline may revert.
	guarded
	failed
)

func (r result) String() string {
	return [...]string{"off", "pass", "too little traffic", "needs approval", "needs approval", "fail"}[r]
}

// finding is the result of a gate, and the route that decides it.
type finding struct {
	gate, route string
	result      result
	contrast
	// weight ranks findings with the same result.
	weight float64
	// why replaces the description of the shares.
	why string
	// missing is set if the finding is undecided only for lack of requests, and shows no difference.
	missing bool
}

// worse returns the finding that takes precedence. Of two equal ones that is a route rather than a sum.
func (f finding) worse(other finding) finding {
	order := cmp.Or(cmp.Compare(other.result, f.result), cmp.Compare(other.weight, f.weight))
	if other.result > passed && (order > 0 || (order == 0 && isSum(f.route))) {
		return other
	}
	return f
}

func (f finding) proto() *musterv1.RolloutGate {
	return &musterv1.RolloutGate{
		Name: f.gate, Result: f.result.String(), Route: f.route,
		CohortShare: f.own.value(), RestShare: f.reference.value(), CohortRequests: f.own.all, RestRequests: f.reference.all,
	}
}

func where(route string) string {
	switch route {
	case allRoutes, "":
		return "all routes"
	case changedRoutes:
		return route
	}
	return "route " + route
}

func (f finding) String() string {
	if f.why != "" {
		return f.why
	}
	against := fmt.Sprintf("%.1f%% of %d in the rest", 100*f.reference.value(), f.reference.all)
	if f.reference.all == 0 {
		against = "and nothing to compare with"
	} else if f.past {
		against = fmt.Sprintf("%.1f%% of %d before", 100*f.reference.value(), f.reference.all)
	}
	verb := map[result]string{undecided: "is undecided", held: "found a difference", guarded: "found a difference after a change of guards", failed: "failed"}[f.result]
	return fmt.Sprintf("gate %s %s on %s: %.1f%% of %d requests in the cohort, %s", f.gate, verb, where(f.route), 100*f.own.value(), f.own.all, against)
}

// measure is a share of requests that must not rise. A gate has one or more.
type measure struct {
	gate string
	of   func(*musterv1.RouteTraffic) share
	// intended is set if a rise can be the purpose of a change that touches no guard.
	intended bool
}

func (m measure) isRefusal() bool { return m.gate == gateDenied || m.gate == gateRefused }

func measures() []measure {
	type traffic = *musterv1.RouteTraffic
	return []measure{
		{gate: gateErrors, of: failures},
		{gate: gateDenied, of: func(t traffic) share { return share{t.GetDenied(), t.GetRequests()} }},
		{gate: gateLatency},
		{gate: gateRefused, of: func(t traffic) share { return share{t.GetRefused(), t.GetClassified()} }},
		{gate: gateRefused, intended: true, of: func(t traffic) share { return share{t.GetRedirected(), t.GetClassified()} }},
		{gate: gateRefused, intended: true, of: func(t traffic) share { // several kinds, each below the margin
			if t.GetClassified() != t.GetRequests() {
				return share{}
			}
			return share{t.GetDenied() + t.GetRefused() + t.GetRedirected(), t.GetRequests()}
		}},
	}
}

const (
	// fastBuckets are those up to 25 ms, which never count as slow.
	fastBuckets = 3
	// fewRequests are too few to show what is usual.
	fewRequests = 20
	// Without anything to compare with, absoluteShare is too much of any outcome, and errors may be absoluteErrors
	// times their margin.
	absoluteShare, absoluteErrors = 0.5, 5
	// guardMargin is the part of the margin for refusals that applies where a guard changes.
	guardMargin = 0.1
)

// slowness returns the measure of successful requests that take more than twice the usual 90th percentile.
func (c comparison) slowness(p counterparts) func(*musterv1.RouteTraffic) share {
	usually := percentile(p.reference, 0.9)
	here, there := c.ownBefore[allRoutes], c.restBefore[allRoutes]
	switch {
	case slower(p.ownBefore, 0).all >= fewRequests:
		usually = max(usually, percentile(p.ownBefore, 0.9))
	case !p.past && min(slower(here, 0).all, slower(there, 0).all) >= fewRequests: // a distant site is slow on every route
		usually = max(usually+max(0, percentile(here, 0.5)-percentile(there, 0.5)), percentile(here, 0.1))
	}
	return func(t *musterv1.RouteTraffic) share {
		return slower(t, min(max(usually+2, fastBuckets), counts.Buckets-1))
	}
}

// percentile returns the bucket up to which a share of the successful requests lies.
func percentile(t *musterv1.RouteTraffic, share float64) (bucket int) {
	for slower(t, bucket+1).value() > 1-share {
		bucket++
	}
	return bucket
}

// slower returns the share of successful requests in a bucket and those above.
func slower(t *musterv1.RouteTraffic, bucket int) (s share) {
	for i, n := range t.GetSuccessLatency() {
		s.all += n
		if i >= bucket {
			s.bad += n
		}
	}
	return s
}

// comparison is the traffic of a part of the cohort and of the rest, and that of both before the step.
type comparison struct {
	own, rest, ownBefore, restBefore side
	// alone is set if the group has no rest, site if the step selects by labels, and young until its youth is over.
	alone, site, young bool
	plan               *musterv1.RolloutPlan
	scope              *scope
}

// margin returns by how much a gate's share may rise; 0 if the gate is off.
func (c comparison) margin(gate string) float64 {
	switch gate {
	case gateErrors:
		return c.plan.GetErrors() / 100
	case gateLatency:
		return c.plan.GetLatency() / 100
	case gateVolume:
		if !hasGates(c.plan) {
			return 0
		}
		return volumeMargin
	}
	return c.plan.GetDenied() / 100
}

func hasGates(plan *musterv1.RolloutPlan) bool {
	return plan.GetErrors()+plan.GetDenied()+plan.GetLatency() > 0
}

// counterparts is the traffic of one route, and what it is compared with.
type counterparts struct {
	own, reference, ownBefore, restBefore *musterv1.RouteTraffic
	past                                  bool
	// borrowed is set for a new route, which is compared with those whose requests it takes.
	borrowed bool
}

func (p counterparts) by(of func(*musterv1.RouteTraffic) share) contrast {
	return contrast{of(p.own), of(p.reference), p.past, of(p.ownBefore), of(p.restBefore)}
}

// counterpartsOf compares a route with the rest, or with a baseline if the rest has far fewer requests on it.
func (c comparison) counterpartsOf(route string) counterparts {
	routes, p := []string{route}, counterparts{own: c.own[route]}
	if taken := c.scope.Takes[route]; len(taken) > 0 && c.rest[route] == nil && c.ownBefore[route] == nil {
		routes, p.borrowed = taken, true
	}
	p.reference, p.ownBefore = c.rest.sum(routes), c.ownBefore.sum(routes)
	p.restBefore = cmp.Or(c.restBefore.sum(routes), p.reference)
	before := p.ownBefore
	if before == nil && c.alone {
		before = p.restBefore
	}
	if n := p.reference.GetRequests(); n < before.GetRequests() && (n == 0 || n < min(fewRequests, p.own.GetRequests()/4)) {
		p.reference, p.past = before, true
	}
	return p
}

// evaluate returns the finding of each gate. A gate that passes here still needs enough traffic.
func (c comparison) evaluate() []finding {
	var gates []finding
	routes := slices.Sorted(maps.Keys(c.own))
	for _, m := range measures() {
		if len(gates) == 0 || gates[len(gates)-1].gate != m.gate {
			gates = append(gates, c.shown(m, allRoutes))
		}
		if gate := &gates[len(gates)-1]; gate.result != off {
			for _, route := range routes {
				f, _ := c.judge(m, route)
				*gate = gate.worse(f)
			}
		}
	}
	return append(gates, c.volume())
}

// shown returns a measure of a route without a judgement.
func (c comparison) shown(m measure, route string) finding {
	return c.measured(m, route, c.counterpartsOf(route))
}

func (c comparison) measured(m measure, route string, p counterparts) finding {
	if m.of == nil {
		m.of = c.slowness(p)
	}
	f := finding{gate: m.gate, route: route, result: passed, contrast: p.by(m.of)}
	if c.margin(m.gate) == 0 || (m.gate == gateRefused && c.own.requests() > 0 && c.own[allRoutes].GetClassified() == 0) { // older programs do not count them
		f.result = off
	}
	return f
}

// missingRequests describes the requests that the gates still need in order to pass, or returns "".
func (c comparison) missingRequests() string {
	least, own := uint64(c.plan.GetRequests()), c.own.sum(c.scope.witnesses()).GetRequests()
	stable := max(c.rest.requests(), c.ownBefore.requests())
	switch {
	case !c.scope.needsTraffic(), own >= least && stable >= least:
		return ""
	case !c.alone:
		return fmt.Sprintf("the changed routes had %d requests in the cohort and the rest had %d, but each needs %d", own, c.rest.requests(), least)
	case own < least:
		return fmt.Sprintf("the changed routes had %d requests in the cohort, but need %d", own, least)
	case slices.ContainsFunc(c.scope.Deleted, c.scope.dropped):
		return fmt.Sprintf("the %d requests before the step do not show that the deleted routes were unused", stable)
	}
	return ""
}

// unused returns the changed and new routes without a request.
func (c comparison) unused() []string {
	return slices.DeleteFunc(slices.Concat(c.scope.Changed, c.scope.Added), func(route string) bool { return c.own[route].GetRequests() > 0 })
}
