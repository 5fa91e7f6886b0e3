package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// The gates also judge each window by itself, because hours of good traffic would hide a failure that begins late.
	window = time.Minute
	// pointEvery and maxPoints shape the chart.
	pointEvery = 5 * time.Second
	maxPoints  = 120
	// countsDelay is how long the first request counts take at most, from an Envoy through its agent and a relay.
	countsDelay = 20 * time.Second
)

// Judge watches one rollout. Its observations are in memory only: a new leader makes a new Judge, which
// begins the step's hold and gates again. It is not safe for concurrent use.
type Judge struct {
	id      uint64
	changed []string

	step uint32
	// whole is the traffic of the step, recent that of the window since opened, and closed the result of the last one.
	whole, recent sides
	opened        time.Time
	closed        []*musterv1.RolloutGate

	canaries canaries
	acked    time.Time       // since when the cohort has had the candidate; zero before
	dropped  map[string]bool // the members that went offline during the hold
	// mixedUntil is until when counts may be of another rollout with this id; zero if none are.
	mixedUntil time.Time
	counting   time.Time // since when the whole cohort's counts have been on their way

	open   *musterv1.RolloutPoint
	points []*musterv1.RolloutPoint
}

// NewJudge returns the Judge of a rollout. changed lists the routes that it adds or changes, sorted, which
// need traffic for the gates to pass; nil means that any route counts.
func NewJudge(r *musterv1.Rollout, changed []string) *Judge {
	return &Judge{id: r.GetId(), changed: changed, step: r.GetStep(), whole: newSides(), recent: newSides(), canaries: canaries{}, dropped: map[string]bool{}, open: newPoint()}
}

func newPoint() *musterv1.RolloutPoint {
	return &musterv1.RolloutPoint{Cohort: &musterv1.RouteTraffic{}, Rest: &musterv1.RouteTraffic{}}
}

// Add counts traffic, unless it is of another rollout.
func (j *Judge) Add(t *musterv1.RolloutTraffic) {
	if t.GetId() != j.id {
		return
	}
	for _, s := range []sides{j.whole, j.recent} {
		s.cohort.add(t.GetCohort())
		s.rest.add(t.GetRest())
	}
	for _, route := range t.GetCohort() {
		addTraffic(j.open.GetCohort(), route)
	}
	for _, route := range t.GetRest() {
		addTraffic(j.open.GetRest(), route)
	}
}

// SameIDRanAt says that another rollout with this id still ran at some time, as is possible after a restore. Reports
// carry only the id, so the counts can revert the rollout but not pass a step until that one's have all arrived.
func (j *Judge) SameIDRanAt(at time.Time) {
	if until := at.Add(countsDelay); until.After(j.mixedUntil) {
		j.mixedUntil = until
	}
}

// dropMixedCounts starts the counts afresh when they can no longer be of another rollout. A member that is still in
// another epoch may be serving one.
func (j *Judge) dropMixedCounts(r *musterv1.Rollout, planes []*musterv1.DataPlane, now time.Time) {
	if slices.ContainsFunc(planes, func(dp *musterv1.DataPlane) bool {
		return dp.GetEpoch() != r.GetEpoch() && dp.GetRevision() >= r.GetId() && connected(dp) && member(r.GetCohort(), dp)
	}) {
		j.SameIDRanAt(now)
	}
	if !j.mixedUntil.IsZero() && !now.Before(j.mixedUntil) {
		j.whole, j.mixedUntil, j.counting = newSides(), time.Time{}, now
	}
}

// Verdict is what to do now.
type Verdict struct {
	// Progress is never nil. Its status is the reason for the transition.
	Progress *musterv1.RolloutProgress
	// Transition is nil if the rollout waits.
	Transition *musterv1.RolloutTransition
	// AskWebhook is set if the transition needs the consent of the plan's webhook.
	AskWebhook bool
}

// Decide returns the verdict on a running rollout, given the epoch and the data planes of its group.
func (j *Judge) Decide(r *musterv1.Rollout, epoch uint64, planes []*musterv1.DataPlane, now time.Time) Verdict {
	plan := r.GetPlan()
	step := plan.GetSteps()[r.GetStep()]
	c := j.canaries.count(r, planes, now)
	p := c.progress
	if j.step != r.GetStep() {
		j.step, j.whole.cohort, j.acked = r.GetStep(), side{}, time.Time{}
		if step.GetPercent() != 100 && p.GetRest() > p.GetIneligible() { // otherwise there is no rest, and the last one is the baseline
			j.whole.rest = side{}
		}
	}
	j.restartHold(plan, c)
	j.dropMixedCounts(r, planes, now)
	p.Gates, p.Points = j.gates(plan, now), j.chart(now, pointEvery)
	act := func(action musterv1.RolloutAction, cohort []string, format string, args ...any) Verdict {
		p.Status = fmt.Sprintf(format, args...)
		return Verdict{Progress: p, Transition: &musterv1.RolloutTransition{Action: action, Id: r.GetId(), Step: r.GetStep(), Cohort: cohort}}
	}
	if reason := j.failure(r, epoch, c); reason != "" {
		p.Points = j.chart(now, time.Nanosecond) // with the requests that failed a gate
		return act(musterv1.RolloutAction_ROLLOUT_ACTION_REVERT, nil, "%s", reason)
	}
	if c.remaining() == 0 && r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_RUNNING {
		if more := joining(r.GetId(), step, r.GetCohort(), planes); len(more) > 0 {
			j.acked = time.Time{}
			return act(musterv1.RolloutAction_ROLLOUT_ACTION_EXTEND, more, "the cohort's data planes are gone; %d others join it", len(more))
		}
	}
	if p.Status = j.waitingFor(r, c, now); p.GetStatus() != "" {
		return Verdict{Progress: p}
	}
	how := "passed"
	if r.GetApproved() {
		how = "was approved"
	}
	if isQuiet(p) {
		how += " with too little traffic for its gates"
	} else if unused := j.whole.unused(j.changed); len(unused) > 0 {
		how += fmt.Sprintf(", but %d of the %d changed routes had no requests in the cohort: %s", len(unused), len(j.changed), some(unused))
	}
	v := act(musterv1.RolloutAction_ROLLOUT_ACTION_FINISH, nil, "step %d %s", r.GetStep()+1, how)
	if next := int(r.GetStep()) + 1; next < len(plan.GetSteps()) {
		if why := unmatched(plan.GetSteps()[next], planes); why != "" { // the step would pass on the earlier cohort alone
			p.Status = "waiting for the next step: " + why
			return Verdict{Progress: p}
		}
		v.Transition.Action, v.Transition.Cohort = musterv1.RolloutAction_ROLLOUT_ACTION_ADVANCE, joining(r.GetId(), plan.GetSteps()[next], r.GetCohort(), planes)
	}
	v.AskWebhook = plan.GetWebhook() != ""
	return v
}

// some joins the first few names.
func some(names []string) string { return strings.Join(names[:min(len(names), 5)], ", ") }

// gates returns the results for the whole step, except where only the last window failed.
func (j *Judge) gates(plan *musterv1.RolloutPlan, now time.Time) []*musterv1.RolloutGate {
	if now.Sub(j.opened) >= window {
		j.closed, j.recent, j.opened = j.recent.evaluate(plan, nil), newSides(), now
	}
	gates := j.whole.evaluate(plan, j.changed)
	for i, g := range j.closed {
		if g.GetResult() == fail && gates[i].GetResult() != fail {
			gates[i] = g
		}
	}
	return gates
}

// restartHold begins the step's duration again if too many members went offline during it. A data plane that
// crashes reports no errors, and may be back before it counts as lost.
func (j *Judge) restartHold(plan *musterv1.RolloutPlan, c *census) {
	for _, id := range c.dropped {
		j.dropped[id] = true
	}
	if j.acked.IsZero() || c.tooMany(plan, len(j.dropped)) {
		j.acked = time.Time{}
		clear(j.dropped)
	}
}

// failure returns why the rollout must be reverted; empty if it need not.
func (j *Judge) failure(r *musterv1.Rollout, epoch uint64, c *census) string {
	switch {
	case epoch != r.GetEpoch():
		return "the cluster was restored or recovered"
	case c.refusal != "":
		return c.refusal
	case c.tooMany(r.GetPlan(), len(c.lost)):
		return fmt.Sprintf("%d of the cohort's %d data planes are lost, keep restarting or do not acknowledge: %s",
			len(c.lost), c.progress.GetCohort(), some(c.lost))
	}
	for _, g := range c.progress.GetGates() {
		if g.GetResult() == fail {
			return describe(g, "failed")
		}
	}
	return ""
}

func describe(g *musterv1.RolloutGate, result string) string {
	where := "route " + g.GetRoute()
	if g.GetRoute() == allRoutes || g.GetRoute() == "" {
		where = "all routes"
	}
	return fmt.Sprintf("gate %s %s on %s: %.1f%% of %d requests in the cohort, %.1f%% of %d in the rest",
		g.GetName(), result, where, 100*g.GetCohortShare(), g.GetCohortRequests(), 100*g.GetRestShare(), g.GetRestRequests())
}

// waitingFor returns why the step has not passed; empty if it has.
func (j *Judge) waitingFor(r *musterv1.Rollout, c *census, now time.Time) string {
	p, step := c.progress, r.GetPlan().GetSteps()[r.GetStep()]
	complete := p.GetAcked() > 0 && int(p.GetAcked()) == c.remaining()
	if complete && j.acked.IsZero() {
		j.acked, j.counting = now, now
	}
	left := step.GetHold().AsDuration() - min(now.Sub(j.acked), now.Sub(r.GetStepStartedAt().AsTime()))
	switch {
	case r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_PAUSED:
		return "paused"
	case c.remaining() == 0:
		return "waiting for a data plane that can take part"
	case !complete:
		return fmt.Sprintf("waiting for the cohort: %d of %d have acknowledged", p.GetAcked(), p.GetCohort())
	case r.GetApproved():
	case step.GetApprove():
		p.WaitsForApproval = true
		return "waiting for approval"
	case left > 0:
		return "holding for " + left.Round(time.Second).String()
	case !j.mixedUntil.IsZero():
		return "waiting for request counts that cannot be from an earlier rollout with this number"
	case isQuiet(p) && !r.GetPlan().GetProceedWhenQuiet():
		if now.Sub(j.counting) < countsDelay {
			return "waiting for request counts"
		}
		return "too little traffic: " + j.whyQuiet(r.GetPlan(), p) + "; approve the step to proceed"
	}
	return ""
}

func undecided(g *musterv1.RolloutGate) bool { return g.GetResult() == quiet }

func isQuiet(p *musterv1.RolloutProgress) bool { return slices.ContainsFunc(p.GetGates(), undecided) }

// whyQuiet says what the first undecided gate lacks.
func (j *Judge) whyQuiet(plan *musterv1.RolloutPlan, p *musterv1.RolloutProgress) string {
	s := j.whole
	if !s.enough(uint64(plan.GetRequests()), j.changed) {
		return fmt.Sprintf("the changed routes had %d requests in the cohort and the rest had %d, but each needs %d",
			s.cohort.requests(j.changed), s.rest.requests(nil), plan.GetRequests())
	}
	if route := s.missed(j.changed); route != "" {
		return fmt.Sprintf("route %s had %d requests in the rest and none in the cohort", route, s.rest[route].GetRequests())
	}
	return describe(p.GetGates()[slices.IndexFunc(p.GetGates(), undecided)], "is undecided")
}

// chart closes the open point if it has reached an age, and returns the points, which are never modified.
func (j *Judge) chart(now time.Time, age time.Duration) []*musterv1.RolloutPoint {
	if n := len(j.points); n == 0 || now.Sub(j.points[n-1].GetAt().AsTime()) >= age {
		j.open.At = timestamppb.New(now)
		j.points, j.open = append(slices.Clone(j.points[max(0, n+1-maxPoints):]), j.open), newPoint()
	}
	return j.points
}
