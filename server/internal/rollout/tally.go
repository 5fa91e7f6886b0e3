package rollout

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// The gates also judge each window by itself, because hours of good traffic would hide a failure that begins late.
	window = time.Minute
	// pointEvery and maxPoints shape the chart.
	pointEvery = 5 * time.Second
	maxPoints  = 120
	// reportGap is more than the time between the reports of a data plane that has requests.
	reportGap = 10 * time.Second
)

// tally is the traffic of a rollout's current step, and its baseline.
type tally struct {
	scope *scope
	step  uint32 // from 1, as in reports
	// apart is set if the data planes that the step adds are counted apart from the other members.
	apart bool

	before period
	// whole is the traffic of the step, and recent that of the window since opened. closed has the findings of the
	// window before, and last is the window with which the open one is compared.
	whole, recent, last period
	opened              time.Time
	closed              []finding
	// The traffic outside the cohort has two parts: next is from the data planes that the next step adds to the
	// cohort, and stays is from the others.
	next, stays side
	// ownHeard and restHeard tell when requests were last reported.
	ownHeard, restHeard heard
	// firstRequests is when the step's data planes first reported requests that met the change; zero before.
	firstRequests time.Time

	open   *musterv1.RolloutPoint
	points []*musterv1.RolloutPoint
}

// heard is a number of requests, and when it last changed.
type heard struct {
	requests uint64
	at       time.Time
}

// since returns for how long the number has been the same.
func (h *heard) since(requests uint64, now time.Time) time.Duration {
	if requests != h.requests || h.at.IsZero() {
		*h = heard{requests, now}
	}
	return now.Sub(h.at)
}

// silent reports whether the step's data planes have stopped reporting, although their baseline promises requests and
// the rest goes on. Rates do not show that, because a data plane without requests reports no time either. A baseline
// of fewer than least requests promises none.
func (t *tally) silent(c comparison, now time.Time, least uint64) bool {
	own, rest := t.ownHeard.since(c.own.requests(), now), t.restHeard.since(c.rest.requests(), now)
	expectsRequests := hasGates(c.plan) && c.scope.needsTraffic() && c.ownBefore.requests() >= least
	restSilent := !c.alone && (rest > reportGap || c.rest.requests() == 0)
	if !expectsRequests || restSilent {
		return false
	}
	return c.own.requests() == 0 || (own > reportGap && float64(c.ownBefore.requests()*uint64(own.Microseconds())) >= fewRequests*c.ownBefore.micros())
}

func newPoint() *musterv1.RolloutPoint {
	return &musterv1.RolloutPoint{Cohort: &musterv1.RouteTraffic{}, Rest: &musterv1.RouteTraffic{}}
}

// begin starts the counts of a rollout's step afresh.
func (t *tally) begin(r *musterv1.Rollout, before period) {
	t.step, t.apart, t.before = r.GetStep()+1, len(r.GetMembers().GetCurrent()) > 0, before
	t.last, t.ownHeard, t.restHeard, t.firstRequests = period{}, heard{}, heard{}, time.Time{}
	t.whole, t.recent, t.opened, t.closed, t.next, t.stays = newPeriod(), newPeriod(), time.Time{}, nil, side{}, side{}
}

func (t *tally) add(report *musterv1.RolloutTraffic) {
	count := func(traffic *musterv1.RouteTraffic, route string, sides ...side) {
		names := []string{allRoutes}
		if !isSum(route) {
			names = append(names, route)
		}
		if t.scope.reached[route] && len(t.scope.reached) > 1 {
			names = append(names, changedRoutes)
		}
		for _, s := range sides {
			s.add(traffic, names...)
		}
	}
	for _, traffic := range report.GetCohort() {
		counts.Add(t.open.GetCohort(), traffic)
		if t.apart && traffic.GetStep() == t.step {
			count(traffic, traffic.GetRoute(), t.whole.joining, t.recent.joining)
		} else if traffic.GetStep() <= t.step {
			count(traffic, traffic.GetRoute(), t.whole.earlier, t.recent.earlier)
		}
	}
	for _, traffic := range report.GetRest() {
		counts.Add(t.open.GetRest(), traffic)
		switch route := cmp.Or(t.scope.Renamed[traffic.GetRoute()], traffic.GetRoute()); traffic.GetStep() {
		case t.step:
			count(traffic, route, t.before.joining)
		case t.step + 1:
			count(traffic, route, t.whole.rest, t.recent.rest, t.next)
		default:
			count(traffic, route, t.whole.rest, t.recent.rest, t.stays)
		}
	}
}

// firstBaseline returns the baseline of the first step, from the counts before it.
func (t *tally) firstBaseline() period { return period{t.before.joining, side{}, t.whole.rest} }

// nextBaseline returns the baseline of the next step. That is the traffic of this one, if the next adds data planes.
func (t *tally) nextBaseline(r *musterv1.Rollout, adds bool) period {
	if !adds && r.GetMembers() != nil {
		return period{side{}, merged(t.before.joining, t.before.earlier), t.before.rest}
	}
	rest := t.stays
	if rest.requests() == 0 && t.next.requests() == 0 { // this step had no rest either
		rest = t.before.rest
	}
	if r.GetMembers() == nil { // nothing tells the next step's data planes from the others
		return period{side{}, side{}, rest}
	}
	return period{t.next, merged(t.whole.joining, t.whole.earlier), rest}
}

// compare returns the comparisons of a period: that of the step's own data planes, and that of the other members.
// A step without data planes of its own is judged on the others.
func (t *tally) compare(p period, s *situation) (own, others comparison) {
	plan, alone := s.rollout.GetPlan(), s.progress.GetRest() == s.progress.GetIneligible()
	site := len(plan.GetSteps()[s.rollout.GetStep()].GetSelector()) > 0
	own = comparison{p.joining, p.rest, t.before.joining, t.before.rest, alone, site, s.young, plan, t.scope}
	others = comparison{p.earlier, p.rest, t.before.earlier, t.before.rest, alone, site, s.young, plan, t.scope}
	if !t.apart || len(s.own) == 0 {
		return others, own
	}
	return own, others
}

// findings returns the gates of the step, and the comparison of its own data planes. The other members and the last
// window count only with what is clear, and so does the open window once the step is due.
func (t *tally) findings(s *situation, due bool) ([]finding, comparison) {
	override := func(gates, by []finding, least result) []finding {
		for i, f := range by {
			if f.result >= least && f.result > gates[i].result {
				gates[i] = f
			}
		}
		return gates
	}
	evaluate := func(p period) ([]finding, comparison) {
		own, others := t.compare(p, s)
		return override(own.evaluate(), others.evaluate(), failed), own
	}
	ofWindow := func() []finding {
		gates, c := evaluate(t.recent)
		if last, _ := t.compare(t.last, s); last.own.requests() > 0 { // it has more requests than a first step's baseline
			c.ownBefore, c.restBefore = last.own, last.rest
			gates[len(gates)-1] = gates[len(gates)-1].worse(c.volume())
		}
		return gates
	}
	if s.now.Sub(t.opened) >= window {
		if !t.opened.IsZero() {
			// A window that lacks requests does not become the standard for the next, or the hold would end by itself.
			if t.closed = ofWindow(); t.closed[len(t.closed)-1].result < held {
				t.last = t.recent
			}
			t.recent = newPeriod()
		}
		t.opened = s.now
	}
	gates, own := evaluate(t.whole)
	if t.firstRequests.IsZero() && own.own.sum(t.scope.witnesses()).GetRequests() > 0 {
		t.firstRequests = s.now
	}
	if why := cmp.Or(own.missingRequests(), t.untried(s.rollout)); why != "" {
		witness := changedRoutes
		if routes := t.scope.witnesses(); len(routes) == 1 {
			witness = routes[0]
		}
		all := measures()
		for i, f := range gates {
			if f.result != passed {
				continue
			}
			if m := slices.IndexFunc(all, func(m measure) bool { return m.gate == f.gate }); m >= 0 {
				gates[i] = own.shown(all[m], witness)
			}
			gates[i].result, gates[i].why, gates[i].missing = undecided, why, true
		}
	}
	if due && t.closed != nil {
		gates = override(gates, ofWindow(), held)
	}
	return override(gates, t.closed, held), own
}

// chart closes the open point if it has reached an age, and returns the points, which are never modified.
func (t *tally) chart(now time.Time, age time.Duration) []*musterv1.RolloutPoint {
	if n := len(t.points); n == 0 || now.Sub(t.points[n-1].GetAt().AsTime()) >= age {
		t.open.At = timestamppb.New(now)
		t.points, t.open = append(slices.Clone(t.points[max(0, n+1-maxPoints):]), t.open), newPoint()
	}
	return t.points
}
