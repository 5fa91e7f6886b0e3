package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

func connected(dp *musterv1.DataPlane) bool {
	return dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
}

func isEnvoy(dp *musterv1.DataPlane) bool { return strings.HasPrefix(dp.GetUserAgent(), "envoy/") }

// reportsItself reports whether a data plane announces its stop and its failing dependencies.
func reportsItself(dp *musterv1.DataPlane) bool {
	return (!isEnvoy(dp) || dp.GetAgent()) && !strings.HasPrefix(dp.GetUserAgent(), "gRPC")
}

func member(cohort []string, dp *musterv1.DataPlane) bool {
	_, found := slices.BinarySearch(cohort, dp.GetId())
	return found
}

// Start returns the first cohort of a plan. It refuses a plan with a step that nobody could take part in.
func Start(id uint64, plan *musterv1.RolloutPlan, planes []*musterv1.DataPlane) ([]string, error) {
	for _, step := range plan.GetSteps() {
		if why := unmatched(step, planes); why != "" {
			return nil, fmt.Errorf("%s in a rollout; see muster dp status, or apply the change with --rollout none", why)
		}
	}
	return joining(id, plan.GetSteps()[0], nil, planes, drawn(nil)), nil
}

// CountApart changes the start of a rollout so that its steps are judged on their own data planes. A timed first
// step then gets its cohort later, when its baseline has been counted.
func CountApart(id uint64, start *musterv1.RolloutTransition, planes []*musterv1.DataPlane) {
	plan := start.GetPlan()
	start.Members = members(id, plan, 0, nil, start.GetCohort(), planes, nil)
	if hasGates(plan) && !plan.GetSteps()[0].GetApprove() {
		start.Cohort = nil
	}
}

// members returns the data planes that a step adds to a cohort, and those that the next step will add, preferably
// the planned ones.
func members(id uint64, plan *musterv1.RolloutPlan, step int, cohort, added []string, planes []*musterv1.DataPlane, planned []uint32) *musterv1.RolloutSteps {
	draws := func(ids []string) (all []uint32) {
		for _, id := range ids {
			all = append(all, wire.Draw(id))
		}
		return all
	}
	m := &musterv1.RolloutSteps{Current: draws(added)}
	if step+1 < len(plan.GetSteps()) {
		m.Next = draws(joining(id, plan.GetSteps()[step+1], slices.Sorted(slices.Values(slices.Concat(cohort, added))), planes, drawn(planned)))
	}
	return m
}

// drawn returns a function that reports whether a data plane is among some of RolloutSteps.
func drawn(draws []uint32) func(*musterv1.DataPlane) bool {
	draws = slices.Sorted(slices.Values(draws))
	return func(dp *musterv1.DataPlane) bool {
		if len(draws) == 0 {
			return false
		}
		_, found := slices.BinarySearch(draws, wire.Draw(dp.GetId()))
		return found
	}
}

// unmatched says that a step has no data plane that could take part in it; empty if it has one.
func unmatched(step *musterv1.RolloutStep, planes []*musterv1.DataPlane) string {
	if slices.ContainsFunc(planes, func(dp *musterv1.DataPlane) bool {
		return connected(dp) && dp.GetStageable() && hasLabels(dp, step.GetSelector())
	}) {
		return ""
	}
	var labels []string
	for _, key := range slices.Sorted(maps.Keys(step.GetSelector())) {
		labels = append(labels, " with "+key+"="+step.GetSelector()[key])
	}
	return "no connected data plane" + strings.Join(labels, " and") + " can take part"
}

// joining returns the data planes that a step adds to a sorted cohort. A share is of all connected data planes,
// and is at least one. It is drawn from the sites in turn, in an order that differs between rollouts. Preferred data
// planes come first.
func joining(id uint64, step *musterv1.RolloutStep, cohort []string, planes []*musterv1.DataPlane, preferred func(*musterv1.DataPlane) bool) []string {
	type candidate struct {
		id, site   string
		hash, turn uint64
		rank       int
	}
	var candidates []candidate
	var live, joined int
	turns := map[string]uint64{}
	for _, dp := range planes {
		if !connected(dp) {
			continue
		}
		live++
		switch {
		case !dp.GetStageable():
		case member(cohort, dp):
			joined++
			turns[site(dp)]++
		case hasLabels(dp, step.GetSelector()):
			c := candidate{id: dp.GetId(), site: site(dp), hash: xxhash.Sum64String(fmt.Sprint(id, " ", dp.GetId()))}
			if preferred(dp) {
				c.rank = -1
			}
			candidates = append(candidates, c)
		}
	}
	slices.SortFunc(candidates, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.hash, b.hash)) })
	for i, c := range candidates {
		candidates[i].turn = turns[c.site]
		turns[c.site]++
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.turn, b.turn)) })
	if step.GetPercent() != 0 {
		missing := max(1, live*int(step.GetPercent())/100) - joined
		candidates = candidates[:min(max(missing, 0), len(candidates))]
	}
	var ids []string
	for _, c := range candidates {
		ids = append(ids, c.id)
	}
	return ids
}

// site returns the nearest relay of a data plane other than its own agent; empty if there is none.
func site(dp *musterv1.DataPlane) string {
	hops := dp.GetHops()
	if dp.GetAgent() && len(hops) > 0 {
		hops = hops[:len(hops)-1]
	}
	if len(hops) == 0 {
		return ""
	}
	return hops[len(hops)-1].GetRelay()
}

func hasLabels(dp *musterv1.DataPlane, selector map[string]string) bool {
	for key, value := range selector {
		if dp.GetLabels()[key] != value {
			return false
		}
	}
	return true
}
