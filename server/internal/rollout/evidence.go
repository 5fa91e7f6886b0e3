package rollout

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/internal/impact"
)

const (
	// maxChanges bounds the staged objects in a rollout's progress.
	maxChanges = 100
	// callTime is how long a call of a plugin or a query to a registry takes to fail, and its data plane to report that.
	callTime = 10 * time.Second
	// notableShare is the share of the rest's requests above which a changed route must be tried in the cohort.
	notableShare = 0.01
	// objectPart divides the plan's requests, to give those that each staged object needs by itself.
	objectPart = 5
)

// JudgeOf returns the Judge of a group's running rollout. stable is the compilation of the stable side, or nil if
// the candidate must not be compiled.
func JudgeOf(g *state.Group, stable *compile.Compiled) *Judge {
	d := impact.Difference{Before: g.Stable().View(), After: g.View(), Changes: g.Staged()}
	traffic, evidence := d.Evidence(stable)
	j := NewJudge(g.Rollout(), traffic)
	j.scope.evidence = evidence
	return j
}

// showChanges puts the classes of the staged objects into the progress.
func (s *scope) showChanges(p *musterv1.RolloutProgress) {
	p.Changes = s.evidence.Changes[:min(len(s.evidence.Changes), maxChanges)]
	p.OmittedChanges = uint32(len(s.evidence.Changes) - len(p.GetChanges()))
}

// hasEffect reports whether the sides differ for data planes.
func (s *scope) hasEffect() bool {
	changes := s.evidence.Changes
	return len(changes) == 0 || changes[0].GetEvidence() != musterv1.ChangeEvidence_CHANGE_EVIDENCE_NO_EFFECT
}

// onlyUnmeasured reports whether some changes are unmeasured, and the others have no effect.
func (s *scope) onlyUnmeasured() bool {
	return len(s.evidence.Unmeasured()) > 0 && !slices.ContainsFunc(s.evidence.Changes, func(c *musterv1.StagedChange) bool {
		return c.GetEvidence() == musterv1.ChangeEvidence_CHANGE_EVIDENCE_MEASURED
	})
}

// unmeasured names what no gate of the step can measure, or returns "".
func (j *Judge) unmeasured(s *situation) string {
	if changes := j.scope.evidence.Unmeasured(); len(changes) > 0 {
		more := ""
		if len(changes) > 1 {
			more = fmt.Sprintf(" and %d more", len(changes)-1)
		}
		return fmt.Sprintf("%s%s cannot be measured: %s", resource.KeyFromProto(changes[0].GetKey()), more, changes[0].GetDetail())
	}
	callers := j.scope.evidence.Callers
	if len(j.scope.evidence.Queries) > 0 {
		callers = append([]string{discovery.Plugin}, callers...)
	}
	if len(callers) > 0 && hasGates(s.rollout.GetPlan()) && !slices.ContainsFunc(s.planes, func(dp *musterv1.DataPlane) bool {
		return connected(dp) && member(s.rollout.GetCohort(), dp) && reportsItself(dp)
	}) {
		return some(callers) + " cannot be measured: no data plane of the cohort reports failing dependencies, for which Envoy needs an agent"
	}
	return ""
}

// awaitedCalls describes the calls of plugins whose failure could not have been reported yet, or returns "". Data planes
// report only failures, so their silence counts once the first requests have had the time to cause one.
func (j *Judge) awaitedCalls(s *situation) string {
	e := j.scope.evidence
	if len(e.Callers) == 0 || j.firstRequests.IsZero() || !hasGates(s.rollout.GetPlan()) {
		return ""
	}
	if left := e.BatchTime + callTime - s.now.Sub(j.firstRequests); left > 0 {
		return fmt.Sprintf("waiting for the first calls of %s, for %s", strings.Join(e.Callers, ", "), left.Round(time.Second))
	}
	return ""
}

// awaitedQueries is awaitedCalls for queries to registries. They need no request: data planes run them on receipt.
func (j *Judge) awaitedQueries(s *situation) string {
	if left := callTime - s.now.Sub(j.acked); left > 0 && len(j.scope.evidence.Queries) > 0 && hasGates(s.rollout.GetPlan()) {
		return "waiting for the first responses of service registries, for " + left.Round(time.Second).String()
	}
	return ""
}

// untried describes a part of the change that has had too few requests, or returns "". Busy routes would otherwise let
// the last step pass without it.
func (t *tally) untried(r *musterv1.Rollout) string {
	if int(r.GetStep()) != len(r.GetPlan().GetSteps())-1 {
		return ""
	}
	tried := func(routes []string) (s share) {
		for _, cohort := range []side{t.whole.joining, t.whole.earlier, t.before.earlier} {
			s.bad, s.all = s.bad+cohort.sum(routes).GetRequests(), s.all+cohort.requests()
		}
		return s
	}
	least := uint64(r.GetPlan().GetRequests())
	for _, routes := range t.scope.evidence.Witnesses {
		// An object is excused once its routes are known to have less than one of as many requests as the plan asks for.
		own := tried(routes)
		if both := (share{own.bad + t.whole.rest.sum(routes).GetRequests(), own.all + t.whole.rest.requests()}); own.bad < least/objectPart && both.bound(usual)*float64(least) > 1 {
			return fmt.Sprintf("route %s had %d requests in the cohort, but needs %d", some(routes), own.bad, least/objectPart)
		}
	}
	routes := t.scope.Changed
	if t.scope.Wide {
		routes = slices.DeleteFunc(slices.Sorted(maps.Keys(t.whole.rest)), t.scope.dropped)
	}
	for _, route := range routes { // as when only another site uses the route
		rest := share{unsuccessful(t.whole.rest[route]).others().bad, t.whole.rest.requests()}
		if rest.bad < fewRequests || rest.value() < notableShare {
			continue
		}
		if own := tried(append([]string{route}, t.scope.takers[route]...)); own.bad < certainCount {
			return fmt.Sprintf("route %s had %d requests in the cohort, and %d successful ones in the rest", route, own.bad, rest.bad)
		}
	}
	return ""
}
