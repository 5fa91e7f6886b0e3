package rollout

import (
	"fmt"
	"slices"
	"strings"
)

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
	narrowed := c.scope.evidence.Narrowed
	var stable share // the narrowed routes' successes among all requests
	for _, s := range []side{c.rest, c.ownBefore} {
		stable.bad, stable.all = stable.bad+unsuccessful(s.sum(narrowed)).others().bad, stable.all+s.requests()
	}
	if stable.bad == 0 || c.own.requests() == 0 {
		return finding{gate: gateVolume, result: passed}
	}
	// One sum, because a new route may get as many requests that had no route as a narrowed one loses.
	elsewhere := slices.Compact(slices.Sorted(slices.Values(slices.Concat([]string{""}, c.scope.evidence.Heirs, c.scope.Added))))
	f := c.shareOfAll(func(s side) uint64 { return s.sum(elsewhere).GetRequests() })
	f.route = changedRoutes
	if len(narrowed) == 1 {
		f.route = narrowed[0]
	}
	usually, possible := max(0, f.own.value()-f.rise()), min(f.possibleRise(), stable.bound(usual))
	margin := max(strayMargin*stable.value(), strayNoise*usually)
	f.result, f.weight = grade(f.contrast, margin, likely(1), held), f.rise()
	if f.result == passed && possible > provenStrays+provenNoise*max(0, f.own.value()-possible) {
		f.result, f.missing = undecided, f.rise() <= margin
	}
	f.why = fmt.Sprintf("%s may have lost requests: %.1f%% of %d in the cohort match no route%s, instead of %.1f%%",
		where(f.route), 100*f.own.value(), f.own.all, strings.TrimSuffix(" or "+some(elsewhere[1:]), " or "), 100*usually)
	return f
}
