package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/impact"
)

const (
	// countsDelay is how long the first request counts take at most, from an Envoy through its agent and a relay.
	countsDelay = 20 * time.Second
	// baselineTime is how long requests are counted before a timed first step, unless it waits for those of Envoys.
	baselineTime = 6500 * time.Millisecond
)

// Judge watches one rollout. Its observations are in memory only: a new leader makes a new Judge, which
// begins the step's hold and gates again, with the rollout's stored baseline. It is not safe for concurrent use.
type Judge struct {
	id uint64
	tally
	// upcoming is the baseline of the last transition that it returned, with all routes.
	upcoming *period
	// started is set once the first step has a cohort, and vacated while the step has no data planes of its own.
	started, vacated bool
	born             time.Time // of the first decision

	dependencies dependencyGate

	canaries *canaries
	acked    time.Time       // since when the cohort has had the candidate; zero before
	dropped  map[string]bool // the members that went offline during the hold
	// mixedUntil is until when counts may be of another rollout with this id; zero if none are.
	mixedUntil time.Time
	counting   time.Time // since when the whole cohort's counts have been on their way
}

// NewJudge returns the Judge of a rollout, given what its change may do to requests.
func NewJudge(r *musterv1.Rollout, change impact.Traffic) *Judge {
	j := &Judge{id: r.GetId(), started: !countsBaseline(r), canaries: newCanaries(), dropped: map[string]bool{}}
	j.scope, j.open = newScope(change), newPoint()
	j.begin(r, restored(r.GetBaseline()))
	return j
}

// countsBaseline reports whether a rollout has not given its candidate to anybody yet.
func countsBaseline(r *musterv1.Rollout) bool {
	return r.GetMembers() != nil && len(r.GetCohort()) == 0
}

// Shown returns a rollout, which may be nil, without the fields that only the leader needs.
func Shown(r *musterv1.Rollout) *musterv1.Rollout {
	if r.GetMembers() != nil {
		r = proto.CloneOf(r)
		r.Members, r.Baseline = nil, nil
	}
	return r
}

// Add counts traffic, unless it is of another rollout.
func (j *Judge) Add(t *musterv1.RolloutTraffic) {
	if t.GetId() == j.id {
		j.add(t)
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
		j.begin(r, j.before)
		j.mixedUntil, j.counting = time.Time{}, now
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

// situation is what one decision is based on.
type situation struct {
	*census
	rollout *musterv1.Rollout
	planes  []*musterv1.DataPlane
	now     time.Time
	// worst is the gate that takes precedence, and traffic that of the step's own data planes.
	worst   finding
	traffic comparison
	silent  bool
	young   bool // see comparison
	// unmeasured names what no gate measures, if anything.
	unmeasured string
	// worse describes how the cohort looks worse, if it does.
	worse string
}

func (s *situation) act(action musterv1.RolloutAction, format string, args ...any) Verdict {
	s.progress.Status = fmt.Sprintf(format, args...)
	return Verdict{Progress: s.progress, Transition: &musterv1.RolloutTransition{Action: action, Id: s.rollout.GetId(), Step: s.rollout.GetStep()}}
}

func (s *situation) wait(status string) Verdict {
	s.progress.Status = status
	return Verdict{Progress: s.progress}
}

// Decide returns the verdict on a running rollout, given the epoch and the data planes of its group.
func (j *Judge) Decide(r *musterv1.Rollout, epoch uint64, planes []*musterv1.DataPlane, now time.Time) Verdict {
	s := j.observe(r, planes, now)
	if reason := failure(s, epoch); reason != "" {
		s.progress.Points = j.chart(now, time.Nanosecond) // with the requests that failed a gate
		return s.act(musterv1.RolloutAction_ROLLOUT_ACTION_REVERT, "%s", reason)
	}
	mayHold := r.GetMembers() != nil && r.GetHeld() == "" && !r.GetApproved() && !r.GetPlan().GetSteps()[r.GetStep()].GetApprove()
	if mayHold && s.worst.result == guarded {
		s.progress.WaitsForApproval = true
		return s.act(musterv1.RolloutAction_ROLLOUT_ACTION_HOLD, "%s%s", s.worst, steering.AbortHint)
	}
	v := j.proceed(s)
	if !j.overdue(s) || (v.Transition != nil && !v.AskWebhook) {
		return v
	}
	why := strings.TrimPrefix(strings.TrimSuffix(s.progress.GetStatus(), approveHint), "waiting for approval: ")
	if v.AskWebhook {
		why = "waiting for the webhook"
	}
	if mayHold && s.progress.GetWaitsForApproval() && j.scope.guarded(allRoutes) { // a revert could reopen a route
		return s.act(musterv1.RolloutAction_ROLLOUT_ACTION_HOLD, "it changes a guard, and did not pass before the plan's deadline: %s", why)
	}
	why = strings.TrimSuffix(why, steering.AbortHint)
	return s.act(musterv1.RolloutAction_ROLLOUT_ACTION_REVERT, "step %d did not pass before the plan's deadline: %s", r.GetStep()+1, why)
}

// Suspended returns the progress of a rollout that nobody decides on, and whose data planes cannot be observed.
func (j *Judge) Suspended(r *musterv1.Rollout, status string, now time.Time) *musterv1.RolloutProgress {
	p := j.observe(r, nil, now).progress
	p.Status = status
	return p
}

// overdue reports whether the deadline has passed. Neither the count before the first step uses it up, nor the hold
// that a new leader repeats.
func (j *Judge) overdue(s *situation) bool {
	r := s.rollout
	if r.GetDeadline() == nil {
		return false
	}
	deadline := r.GetDeadline().AsTime()
	if !j.started {
		deadline = deadline.Add(countsDelay)
	}
	repeats := j.born.Sub(r.GetStepStartedAt().AsTime()) > baselineTime
	return s.now.After(deadline) && (!repeats || s.now.Sub(j.born) > r.GetPlan().GetSteps()[r.GetStep()].GetHold().AsDuration()+2*countsDelay)
}

func (j *Judge) observe(r *musterv1.Rollout, planes []*musterv1.DataPlane, now time.Time) *situation {
	s := &situation{census: j.canaries.count(r, planes, now), rollout: r, planes: planes, now: now}
	if j.born.IsZero() {
		j.born = now
	}
	// Counts begin afresh with a step, and when all its data planes have been replaced.
	replaced := j.upcoming != nil && j.vacated && len(s.own) > 0
	j.vacated = j.started && len(s.own) == 0
	if j.step != r.GetStep()+1 || j.started == countsBaseline(r) || replaced {
		before := restored(r.GetBaseline())
		if j.upcoming != nil {
			before = *j.upcoming
		}
		j.begin(r, before)
		j.upcoming, j.started, j.acked = nil, true, time.Time{}
	}
	j.apart = len(r.GetMembers().GetCurrent()) > 0 // a step without data planes of its own gets some when members leave
	j.restartHold(r.GetPlan(), s.census)
	j.dropMixedCounts(r, planes, now)
	p := s.progress
	s.young = j.acked.IsZero() || now.Sub(j.acked) < youth
	var gates []finding
	gates, s.traffic = j.findings(s, !j.acked.IsZero() && j.holdLeft(s) <= 0)
	s.silent = j.silent(s.traffic, now, fewRequests)
	if j.scope.hasEffect() {
		gates = append(gates, j.dependencies.evaluate(r, planes, j.scope.evidence.Queries))
	}
	j.scope.showChanges(p)
	s.unmeasured = j.unmeasured(s)
	for _, f := range gates {
		p.Gates = append(p.Gates, f.proto())
		if f.result > s.worst.result {
			s.worst = f
		}
	}
	s.worse = j.worse(s, gates)
	p.LooksWorse = s.worse != "" || steering.LooksWorse(r, nil)
	p.Points = j.chart(now, pointEvery)
	return s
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
func failure(s *situation, epoch uint64) string {
	switch {
	case epoch != s.rollout.GetEpoch():
		return "the cluster was restored or recovered"
	case s.refusal != "":
		return s.refusal
	case s.tooMany(s.rollout.GetPlan(), len(s.lost)):
		return fmt.Sprintf("%d of the cohort's %d data planes are lost, keep restarting or do not acknowledge: %s", len(s.lost), s.progress.GetCohort(), some(s.lost))
	case len(s.replaced) > 0:
		return "the cohort's data planes are lost, because they keep being stopped and replaced, unlike the rest: " + some(s.replaced)
	case s.worst.result == failed:
		return s.worst.String()
	}
	return ""
}

// proceed returns the verdict on a rollout that has not failed.
func (j *Judge) proceed(s *situation) Verdict {
	r := s.rollout
	switch {
	case r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_PAUSED:
		return s.wait("paused")
	case !j.started && !r.GetApproved() && j.awaitsBaseline(s):
		return s.wait("counting requests on the stable side, to compare with")
	}
	if more := j.canaries.refill(r, s.census, s.planes); len(more) > 0 {
		return j.extend(s, more)
	}
	if s.cohortAcked() && j.acked.IsZero() { // the hold begins
		j.acked, j.counting = s.now, s.now
	}
	if reason := j.waitingFor(s); reason.status != "" {
		s.progress.WaitsForApproval = reason.needsApproval
		return s.wait(reason.status)
	}
	how := "passed"
	if r.GetApproved() {
		how = "was approved"
	}
	if unused := s.traffic.unused(); s.worst.result >= held {
		how += " although " + s.worst.String()
	} else if s.unmeasured != "" {
		how += " although " + s.unmeasured
	} else if s.worst.result == undecided {
		how += " with too little traffic for its gates"
	} else if len(unused) > 0 {
		how += fmt.Sprintf(", but %d of the %d changed routes had no requests in the cohort: %s", len(unused), len(j.scope.Changed)+len(j.scope.Added), some(unused))
	}
	v := s.act(musterv1.RolloutAction_ROLLOUT_ACTION_FINISH, "step %d %s", r.GetStep()+1, how)
	v.Transition.Idle = r.GetPlan().GetPassIdle() && s.worst.missing
	if next := int(r.GetStep()) + 1; next < len(r.GetPlan().GetSteps()) {
		step := r.GetPlan().GetSteps()[next]
		if why := unmatched(step, s.planes); why != "" { // the step would pass on the earlier cohort alone
			return s.wait("waiting for the next step: " + why)
		}
		t := v.Transition
		t.Action, t.Cohort = musterv1.RolloutAction_ROLLOUT_ACTION_ADVANCE, joining(r.GetId(), step, r.GetCohort(), s.planes, drawn(r.GetMembers().GetNext()))
		j.prepare(t, s, next, r.GetMembers().GetNext(), j.nextBaseline(r, len(t.GetCohort()) > 0))
	}
	v.AskWebhook = r.GetPlan().GetWebhook() != ""
	return v
}

// awaitsBaseline reports whether the count before the first step goes on. Envoys report later than gateways.
func (j *Judge) awaitsBaseline(s *situation) bool {
	elapsed, planned := s.now.Sub(s.rollout.GetStepStartedAt().AsTime()), drawn(s.rollout.GetMembers().GetCurrent())
	if elapsed < baselineTime || elapsed >= countsDelay {
		return elapsed < baselineTime
	}
	reported := j.before.joining.requests() > 0 && (j.whole.rest.requests() > 0 || int(s.progress.GetRest()-s.progress.GetIneligible()) <= len(s.rollout.GetMembers().GetCurrent()))
	return !reported && slices.ContainsFunc(s.planes, func(dp *musterv1.DataPlane) bool { return isEnvoy(dp) && planned(dp) })
}

// extend returns the transition that gives the first step its cohort, or replaces members that are gone.
func (j *Judge) extend(s *situation, more []string) Verdict {
	r := s.rollout
	j.acked = time.Time{}
	v := s.act(musterv1.RolloutAction_ROLLOUT_ACTION_EXTEND, "data planes of the cohort are gone; %d others join it", len(more))
	t := v.Transition
	t.Cohort = more
	switch {
	case !j.started:
		s.progress.Status = fmt.Sprintf("step 1 begins, with a baseline of %d requests", j.before.joining.requests()+j.whole.rest.requests())
		j.prepare(t, s, 0, r.GetMembers().GetCurrent(), j.firstBaseline())
	case r.GetMembers() != nil:
		t.Members = members(r.GetId(), r.GetPlan(), int(r.GetStep()), r.GetCohort(), more, s.planes, r.GetMembers().GetNext())
		t.Members.Current = append(t.Members.Current, s.own...)
		if len(s.own) == 0 {
			j.upcoming = new(j.before.forOthers(s.traffic.site || s.progress.GetRest() <= uint32(len(more))))
			t.Baseline = j.scope.stored(*j.upcoming)
		}
	}
	return v
}

// prepare completes a transition that begins a step, for which the planned data planes were counted in before.
func (j *Judge) prepare(t *musterv1.RolloutTransition, s *situation, step int, planned []uint32, before period) {
	r := s.rollout
	j.upcoming = &before
	if r.GetMembers() == nil {
		return
	}
	t.Members = members(r.GetId(), r.GetPlan(), step, r.GetCohort(), t.GetCohort(), s.planes, nil)
	if current := t.GetMembers().GetCurrent(); len(current) > 0 && !slices.Contains(planned, current[0]) {
		before = before.forOthers(len(r.GetPlan().GetSteps()[step].GetSelector()) > 0 || s.progress.GetRest() <= uint32(len(current)))
	}
	t.Baseline = j.scope.stored(before)
}

// some joins the first few names.
func some(names []string) string { return strings.Join(names[:min(len(names), 5)], ", ") }

const (
	approveHint = "; approve the step to proceed"
	silence     = "the step's data planes no longer get requests, unlike before it"
)

// holdLeft returns how much of the step's duration is left since the cohort has acknowledged.
func (j *Judge) holdLeft(s *situation) time.Duration {
	r := s.rollout
	return r.GetPlan().GetSteps()[r.GetStep()].GetHold().AsDuration() - min(s.now.Sub(j.acked), s.now.Sub(r.GetStepStartedAt().AsTime()))
}

// onlyFirstMoments reports whether the counts so far cover only the start of the step, in which requests may still
// have met the stable side, and more of them can be expected.
func (j *Judge) onlyFirstMoments(s *situation) bool {
	const firstMoments, secondReport = 4 * time.Second, 15 * time.Second
	covered := time.Duration(s.traffic.own.micros()) * time.Microsecond / time.Duration(max(1, len(s.own)))
	return covered > 0 && covered < firstMoments && j.scope.needsTraffic() && hasGates(s.rollout.GetPlan()) && s.now.Sub(j.counting) < secondReport
}

// cohortAcked reports whether the cohort has members left, and all of them have acknowledged the candidate.
func (s *situation) cohortAcked() bool {
	acked := int(s.progress.GetAcked())
	return acked > 0 && acked == s.remaining()
}

// waitReason is why a step has not passed. The zero value means that nothing holds the step back.
type waitReason struct {
	status        string
	needsApproval bool
}

// approvalWait returns the wait of a step that is left to a person. The status ends with the hint, unless the cohort
// looks worse: then it says how, and advises an abort.
func (s *situation) approvalWait(status, hint string) waitReason {
	if s.progress.GetLooksWorse() {
		status, hint = strings.TrimSuffix(status, steering.AbortHint), steering.AbortHint
		if !steering.LooksWorse(s.rollout, nil) && !strings.Contains(status, s.worse) {
			status += ", and " + s.worse
		}
	}
	return waitReason{status: status + hint, needsApproval: true}
}

// waitingFor returns why the step has not passed. It changes nothing.
func (j *Judge) waitingFor(s *situation) waitReason {
	r, p := s.rollout, s.progress
	step := r.GetPlan().GetSteps()[r.GetStep()]
	switch {
	case s.remaining() == 0, j.apart && len(s.own) == 0 && unmatched(step, s.planes) != "":
		return waitReason{status: "waiting for a data plane that can take part"}
	case !s.cohortAcked():
		return waitReason{status: fmt.Sprintf("waiting for the cohort: %d of %d have acknowledged", p.GetAcked(), p.GetCohort())}
	case r.GetApproved():
		return waitReason{}
	}
	if status := j.awaitedApproval(s); status != "" {
		return s.approvalWait(status, "")
	}
	if left := j.holdLeft(s); left > 0 {
		return waitReason{status: "holding for " + left.Round(time.Second).String()}
	}
	return j.awaitedEvidence(s)
}

// awaitedApproval returns the status of a step that the plan or a gate leaves to a person; empty for other steps.
func (j *Judge) awaitedApproval(s *situation) string {
	r, plan := s.rollout, s.rollout.GetPlan()
	manualStep, holdOver := plan.GetSteps()[r.GetStep()].GetApprove(), j.holdLeft(s) <= 0
	gateHolds := s.worst.result == held && (manualStep || holdOver || !j.countsPending(s))
	// A webhook decides on what no gate measures.
	needsMeasurement := !plan.GetProceedWhenQuiet() && plan.GetWebhook() == ""
	switch {
	case r.GetHeld() != "":
		return "waiting for approval: " + r.GetHeld()
	case s.worst.result == guarded, gateHolds:
		return "waiting for approval: " + s.worst.String()
	case s.unmeasured != "" && (manualStep || (holdOver && needsMeasurement)):
		return "waiting for approval: " + s.unmeasured
	case manualStep:
		return "waiting for approval"
	}
	return ""
}

// awaitedEvidence returns what the gates still lack after the step's hold.
func (j *Judge) awaitedEvidence(s *situation) waitReason {
	plan := s.rollout.GetPlan()
	webhookDecides := plan.GetWebhook() != "" && j.scope.onlyUnmeasured()
	needsTraffic := !plan.GetProceedWhenQuiet() && !webhookDecides
	lacksTraffic := s.silent || (needsTraffic && s.worst.result == undecided)
	// Unlike quiet=proceed, pass_idle waits for the first counts: only they show that the group is idle.
	waived := plan.GetPassIdle() && s.worse == ""
	switch {
	case !j.mixedUntil.IsZero():
		return waitReason{status: "waiting for request counts that cannot be from an earlier rollout with this number"}
	case needsTraffic && j.onlyFirstMoments(s), lacksTraffic && j.countsPending(s):
		return waitReason{status: "waiting for request counts"}
	case s.silent:
		return s.approvalWait(silence, "")
	case lacksTraffic && !waived:
		return s.approvalWait("too little traffic: "+cmp.Or(s.worse, s.worst.String()), approveHint)
	}
	return waitReason{status: cmp.Or(j.awaitedCalls(s), j.awaitedQueries(s))}
}

// countsPending reports whether the cohort's first request counts may still be on their way.
func (j *Judge) countsPending(s *situation) bool { return s.now.Sub(j.counting) < countsDelay }
