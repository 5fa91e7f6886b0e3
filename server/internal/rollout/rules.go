package rollout

import "slices"

// trial is one measure of one route, which the rules judge.
type trial struct {
	comparison
	measure measure
	routes  counterparts
	// shown has the shares. Its result is passed, unless the gate is off.
	shown finding
	// limit is the gate's margin, and z the confidence at which a difference on the route makes the step wait.
	limit, z float64
}

// rule gives the result of the trials to which it applies.
type rule struct {
	name    string
	applies func(*trial) bool
	result  func(*trial) finding
}

const (
	// explainedRise is the part of a rise that another outcome must make up in order to explain it.
	explainedRise = 0.75
	// noticeableLoss is the part of a gate's margin by which successes must fall in order to count as lost.
	noticeableLoss = 0.5
	// suspectRise is the multiple of the margin from which errors among few requests make a step wait for more.
	suspectRise = 2
)

// rules are tried in order, and the first that applies decides. Those after "within the margin" see only rises.
var rules = []rule{
	// Without requests there is no share, and missingRequests makes the step wait for them.
	{"no requests", func(t *trial) bool { return t.shown.own.all == 0 }, (*trial).pass},
	// A route that the change does not reach, and that the baseline lacks, may always have differed.
	{"unrelated route without a baseline", func(t *trial) bool {
		return t.routes.ownBefore == nil && t.ownBefore.requests() > 0 && !t.scope.reaches(t.shown.route) && !t.scope.isNew(t.shown.route)
	}, (*trial).pass},
	// A route that only the cohort has requests for must be judged by absolute limits.
	{"no reference", func(t *trial) bool { return t.routes.reference.GetRequests() == 0 }, (*trial).byAbsoluteLimits},
	// A reference without successes has no latency, and one from older programs has no classes.
	{"reference without the measure", func(t *trial) bool { return t.shown.reference.all == 0 }, (*trial).pass},
	// Refusals that come or go may be the purpose of a guard, so a person must decide.
	{"changed guard", func(t *trial) bool { return t.measure.isRefusal() && t.scope.guarded(t.shown.route) }, (*trial).inBothDirections},
	// A few requests make no rise clear, so a changed route that seems to fail must get more of them.
	{"errors among few requests", func(t *trial) bool {
		f := t.shown
		return f.gate == gateErrors && t.scope.reached[f.route] &&
			f.own.all < uint64(t.plan.GetRequests()) && float64(f.own.all) >= notableShare*float64(t.own.requests()) &&
			f.rise() > suspectRise*t.limit && t.byMargin().result == passed
	}, (*trial).wait},
	// The plan's margin says how much worse is acceptable.
	{"within the margin", func(t *trial) bool { return t.byMargin().result == passed }, (*trial).pass},
	// If successes rose by about as much, the bad outcome has only replaced a worse one.
	{"repair", func(t *trial) bool {
		return t.repairs() && (isSum(t.shown.route) || t.explainedBy(t.lost().others()))
	}, (*trial).pass},
	// A route that failed before loses nothing by redirecting.
	{"redirects replace errors", func(t *trial) bool {
		return t.measure.intended && !t.losesSuccesses() && t.explainedBy(t.routes.by(failures).others())
	}, (*trial).pass},
	// A new route may refuse requests that had no route, which only moves them to another class in the sum.
	{"refusals replace refusals", func(t *trial) bool {
		return t.shown.route == allRoutes && t.measure.isRefusal() && !t.losesSuccesses()
	}, (*trial).pass},
	// Among many rarely used routes that the change does not name, one always looks bad by chance.
	{"chance on a rare route", func(t *trial) bool {
		named := t.scope.reached[t.shown.route] || t.scope.isNew(t.shown.route)
		return !named && t.shown.own.all < uint64(t.plan.GetRequests()) && t.byMargin().result == undecided
	}, (*trial).pass},
	// Without a baseline, a site may always have differed outside the routes that the change reaches.
	{"site without a baseline", func(t *trial) bool {
		return t.site && t.ownBefore.requests() == 0 && (t.shown.route == allRoutes || !t.scope.reaches(t.shown.route))
	}, (*trial).atMostHeld},
	// Slow requests still succeed, so latency reverts without a loss of successes.
	{"slower", func(t *trial) bool { return t.measure.gate == gateLatency && !t.repairs() }, (*trial).byMargin},
	// Only a loss of successes reverts, so a repair never does.
	{"no loss of successes", func(t *trial) bool { return t.repairs() || !t.losesSuccesses() }, (*trial).atMostHeld},
	// Redirects, and the refusals of a new route, are often the purpose of a change.
	{"possibly intended", func(t *trial) bool {
		return t.measure.intended || (t.routes.borrowed && t.measure.isRefusal())
	}, (*trial).atMostHeld},
	// Requests that succeeded before no longer do.
	{"lost successes", func(*trial) bool { return true }, (*trial).byMargin},
}

// judge returns what a measure says of a route, and the name of the rule that decided.
func (c comparison) judge(m measure, route string) (finding, string) {
	p := c.counterpartsOf(route)
	t := &trial{comparison: c, measure: m, routes: p, shown: c.measured(m, route, p), limit: c.margin(m.gate), z: c.confidence(route)}
	r := rules[slices.IndexFunc(rules, func(r rule) bool { return r.applies(t) })]
	return r.result(t), r.name
}

// confidence returns the confidence at which a difference on a route makes a step wait.
func (c comparison) confidence(route string) float64 {
	switch {
	case isSum(route):
		return likely(1)
	case c.scope.reached[route] || c.scope.isNew(route):
		return likely(len(c.scope.reached) + len(c.scope.Added))
	}
	return likely(len(c.own))
}

// lost returns the shares of the requests that do not succeed.
func (t *trial) lost() contrast { return t.routes.by(unsuccessful) }

func (t *trial) repairs() bool { return t.lost().others().likelyRose(0, t.z) }

func (t *trial) losesSuccesses() bool { return t.lost().rise() >= noticeableLoss*t.limit }

func (t *trial) explainedBy(other contrast) bool { return other.rise() > explainedRise*t.shown.rise() }

func (t *trial) pass() finding { return t.shown }

func (t *trial) wait() finding {
	f := t.shown
	f.result = undecided
	return f
}

// byMargin fails a certain rise above the margin, and leaves a likely one undecided.
func (t *trial) byMargin() finding {
	f := t.shown
	f.result, f.weight = grade(f.contrast, t.limit, t.z, failed), f.certainRise()
	if f.result == passed && (t.scope.reached[f.route] || isSum(f.route)) && f.outgrew(t.limit) {
		f.result = undecided
	}
	return f
}

func (t *trial) atMostHeld() finding {
	f := t.byMargin()
	f.result = min(f.result, held)
	return f
}

// inBothDirections holds the step for a rise or a fall of refusals, with the narrow margin of guards.
func (t *trial) inBothDirections() finding {
	f, margin := t.shown, t.limit*guardMargin
	plain := contrast{own: f.own, reference: f.reference, past: f.past} // a short baseline must not excuse a difference
	for _, direction := range []contrast{f.contrast, f.others(), plain, plain.others()} {
		f.result, f.weight = max(f.result, grade(direction, margin, t.z, guarded)), max(f.weight, direction.certainRise())
		if f.result == passed && direction.outgrew(margin) {
			f.result = undecided
		}
	}
	return f
}

// grade returns certainly for a certain rise above a margin, undecided for a likely one, and otherwise passed.
func grade(c contrast, margin, z float64, certainly result) result {
	switch {
	case c.certainRise() > margin:
		return certainly
	case c.likelyRose(margin, z):
		return undecided
	}
	return passed
}

// byAbsoluteLimits judges a route without a reference. A new route may be slow or guarded by design, but not broken.
func (t *trial) byAbsoluteLimits() finding {
	f, isNew := t.shown, t.scope.isNew(t.shown.route)
	switch {
	case !isNew && !t.scope.reaches(f.route):
		return f
	case f.gate == gateErrors:
		return t.errorsAlone()
	case isNew || !t.measure.isRefusal() || f.route == "":
		return f
	case !t.scope.guarded(f.route):
		return t.above(f, absoluteShare, held)
	case t.alone && isSum(f.route) && f.own.all >= fewRequests: // nothing shows which refusals came or went
		f.result = guarded
	}
	return t.above(f, absoluteShare, guarded)
}

// errorsAlone compares the errors of a route with those of all routes in the rest, or else with absolute limits.
func (t *trial) errorsAlone() finding {
	f := t.shown
	if t.rest.requests() > 0 {
		f.contrast = contrast{own: f.own, reference: failures(t.rest[allRoutes])}
		f.result, f.weight = grade(f.contrast, t.limit, t.z, failed), f.certainRise()
		return f
	}
	if f = t.above(f, max(absoluteShare, t.limit), failed); f.result == failed {
		return f
	}
	return t.above(f, min(absoluteErrors*t.limit, absoluteShare), held) // it may be what a repair leaves
}

// above is grade for a share and a fixed limit. Below the limit, the finding keeps its result.
func (t *trial) above(f finding, limit float64, certainly result) finding {
	if f.weight = f.own.bound(-certain); f.own.bad >= certainCount && f.weight > limit {
		f.result = certainly
	} else if f.own.bad >= likelyCount && f.own.bound(-t.z) > limit {
		f.result = undecided
	}
	return f
}
