package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func connected(dp *musterv1.DataPlane) bool {
	return dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
}

func member(cohort []string, dp *musterv1.DataPlane) bool {
	_, found := slices.BinarySearch(cohort, dp.GetId())
	return found
}

// Start returns the first cohort of a plan. It refuses a plan with a step that nobody could take part in.
func Start(id uint64, plan *musterv1.RolloutPlan, planes []*musterv1.DataPlane) ([]string, error) {
	for _, step := range plan.GetSteps() {
		if why := unmatched(step, planes); why != "" {
			return nil, fmt.Errorf("%s in a rollout; see muster dp status, or apply the change with --now", why)
		}
	}
	return joining(id, plan.GetSteps()[0], nil, planes), nil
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
// and is at least one. It is drawn from the sites in turn, in an order that differs between rollouts.
func joining(id uint64, step *musterv1.RolloutStep, cohort []string, planes []*musterv1.DataPlane) []string {
	type candidate struct {
		id, site   string
		hash, turn uint64
	}
	var candidates []candidate
	var live, members int
	turns := map[string]uint64{}
	for _, dp := range planes {
		if !connected(dp) {
			continue
		}
		live++
		switch {
		case !dp.GetStageable():
		case member(cohort, dp):
			members++
			turns[site(dp)]++
		case hasLabels(dp, step.GetSelector()):
			candidates = append(candidates, candidate{id: dp.GetId(), site: site(dp), hash: xxhash.Sum64String(fmt.Sprint(id, " ", dp.GetId()))})
		}
	}
	if step.GetPercent() != 0 {
		slices.SortFunc(candidates, func(a, b candidate) int { return cmp.Compare(a.hash, b.hash) })
		for i, c := range candidates {
			candidates[i].turn = turns[c.site]
			turns[c.site]++
		}
		slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(a.turn, b.turn) })
		missing := max(1, live*int(step.GetPercent())/100) - members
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
