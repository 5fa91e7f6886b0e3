package rollout

import "fmt"

const (
	// strayMargin is the share of the narrowed routes' requests that may go elsewhere, and strayNoise by how much of
	// itself the usual share of the requests there varies between data planes.
	strayMargin, strayNoise = 0.01, 0.1
	// provenStrays is the share of all requests that the counts must rule out before a step passes, and provenNoise
	// the part of the usual share that is added to it.
	provenStrays, provenNoise = 0.04, 0.3
)

// strays finds the requests that a narrowed route no longer matches. They count for no route, or for a wider one. That
// may be intended, so it never fails.
func (c comparison) strays() finding {
	narrowed, heirs := c.scope.evidence.Narrowed, c.scope.evidence.Heirs
	gate := finding{gate: gateVolume, result: passed}
	var stable share // the narrowed routes' successes among all requests
	for _, s := range []side{c.rest, c.ownBefore} {
		stable.bad, stable.all = stable.bad+unsuccessful(s.sum(narrowed)).others().bad, stable.all+s.requests()
	}
	if stable.bad == 0 || c.own.requests() == 0 {
		return gate
	}
	for _, to := range []struct {
		where  string
		routes []string
	}{{"match no route", []string{""}}, {"go to " + some(heirs), heirs}} {
		of := func(s side) share { return share{s.sum(to.routes).GetRequests(), s.requests()} }
		f := finding{gate: gateVolume, route: changedRoutes, contrast: contrast{of(c.own), of(c.rest), false, of(c.ownBefore), of(c.restBefore)}}
		if f.reference.all == 0 {
			f.reference, f.past = f.ownBefore, true
		}
		if len(narrowed) == 1 {
			f.route = narrowed[0]
		}
		usually := f.own.value() - f.rise()
		f.result = grade(f.contrast, max(strayMargin*stable.value(), strayNoise*usually), likely(1), held)
		possible := min(f.possibleRise(), stable.bound(usual))
		if f.result == passed && len(to.routes) > 0 && possible > provenStrays+provenNoise*max(0, f.own.value()-possible) {
			f.result = undecided
		}
		f.weight = f.rise()
		f.why = fmt.Sprintf("%s may have lost requests: %.1f%% of %d in the cohort %s, instead of %.1f%%",
			where(f.route), 100*f.own.value(), f.own.all, to.where, 100*max(0, usually))
		gate = gate.worse(f)
	}
	return gate
}
