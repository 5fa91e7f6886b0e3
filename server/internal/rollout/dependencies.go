package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/discovery"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// dependencyExcess is how many times as large a share of the cohort as of the rest must report a failure. One data
// plane with a bad network then does not excuse a failure in the whole cohort.
const dependencyExcess = 2

// dependency is an external service or an upstream node.
type dependency struct{ kind, address string }

// isAmong reports whether the dependency is one of some queries to registries, or may stand for one.
func (d dependency) isAmong(queries map[string]bool) bool {
	return d.kind == discovery.ServiceKind && (queries[d.address] || (d.address == discovery.OtherServices && len(queries) > 0))
}

// failingFor returns what a data plane reports as failing or down, each with its cause.
func failingFor(dp *musterv1.DataPlane) map[dependency]string {
	all := map[dependency]string{}
	for _, d := range dp.GetFailingDependencies() {
		all[dependency{d.GetKind(), d.GetAddress()}] = d.GetCause()
	}
	for _, node := range dp.GetUpstreamHealth().GetDown() { // the same node may have another cluster on each side
		all[dependency{"an upstream node", cmp.Or(node.GetAddress(), node.GetCluster())}] = ""
	}
	return all
}

// dependencyGate finds dependencies that fail in the cohort, but did not before and do not in the rest.
type dependencyGate struct {
	// before is the last report of each data plane on the stable side, if anything failed. A new leader lacks those of
	// the cohort, and so errs towards holding the step.
	before map[string]*musterv1.DataPlane
	// rest are the data planes of the rest that report failures, and restSize counts all. Both outlast a step of 100%.
	rest     []*musterv1.DataPlane
	restSize uint64
}

// evaluate holds the step at most: the service may be down by itself, or not have been started yet. Nothing excuses
// the failure of the queries on which the change begins to depend, because their routes would get no nodes.
func (g *dependencyGate) evaluate(r *musterv1.Rollout, planes []*musterv1.DataPlane, queries map[string]bool) finding {
	f := finding{gate: gateDependencies, result: passed}
	if !hasGates(r.GetPlan()) {
		f.result = off
		return f
	}
	before, failing := map[string]*musterv1.DataPlane{}, map[dependency][]string{}
	var rest []*musterv1.DataPlane
	for _, dp := range planes {
		id := dp.GetId()
		switch {
		case member(r.GetCohort(), dp):
			before[id] = g.before[id]
			// A refusal that is older than the rollout, as of a registry that the site lacks, does not revert it.
			refused := slices.IndexFunc(dp.GetRefusals(), func(r *musterv1.Refusal) bool { return queries[r.GetResourceName()] })
			if !connected(dp) || (!reportsItself(dp) && refused < 0) {
				continue
			}
			f.own.all++
			if refused >= 0 {
				d := dependency{discovery.ServiceKind, dp.GetRefusals()[refused].GetResourceName()}
				failing[d] = append(failing[d], id)
			}
			known := failingFor(before[id])
			for d, cause := range failingFor(dp) {
				if was, failed := known[d]; !failed || was != cause || d.isAmong(queries) {
					failing[d] = append(failing[d], id)
				}
			}
		case connected(dp) && reportsItself(dp):
			f.reference.all++
			if len(dp.GetFailingDependencies())+len(dp.GetUpstreamHealth().GetDown()) > 0 {
				before[id] = &musterv1.DataPlane{FailingDependencies: dp.GetFailingDependencies(), UpstreamHealth: dp.GetUpstreamHealth()}
				rest = append(rest, before[id])
			}
		}
	}
	g.before = before
	if f.reference.all > 0 && f.own.all > 0 {
		g.rest, g.restSize = rest, f.reference.all
	}
	if len(failing) == 0 {
		return f
	}
	inRest := map[dependency]uint64{}
	for _, dp := range g.rest {
		for d := range failingFor(dp) {
			inRest[d]++
		}
	}
	for _, d := range slices.SortedFunc(maps.Keys(failing), func(a, b dependency) int { return cmp.Compare(a.kind+a.address, b.kind+b.address) }) {
		own, reference := share{uint64(len(failing[d])), f.own.all}, share{inRest[d], g.restSize}
		if (own.value() > dependencyExcess*reference.value() || d.isAmong(queries)) && own.bad > f.own.bad {
			f.result, f.own, f.reference = held, own, reference
			// The address may be a secret, which only the status of data planes knows how to hide.
			f.why = fmt.Sprintf("%s fails for %d of %d data planes in the cohort, and for %d of %d in the rest; see muster dp show %s",
				d.kind, own.bad, own.all, reference.bad, reference.all, failing[d][0])
		}
	}
	return f
}
