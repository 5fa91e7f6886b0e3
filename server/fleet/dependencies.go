package fleet

import (
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/dependency"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// FailingDependencyCounts returns, by group and kind of dependency, for how many data planes of this
// server and its relays one is failing.
func (r *Registry) FailingDependencyCounts() map[string]map[string]int {
	// Data planes choose the kinds, which become label values.
	const maxKinds = 32
	all := map[string]map[string]int{}
	r.count(func(g *group, planes []*plane) {
		counts := map[string]int{}
		for _, p := range planes {
			for i, d := range p.self.dependencies {
				first := i == slices.IndexFunc(p.self.dependencies, func(o *musterv1.FailingDependency) bool { return o.GetKind() == d.GetKind() })
				if p.live() && first && (len(counts) < maxKinds || counts[d.GetKind()] > 0) {
					counts[d.GetKind()]++
				}
			}
		}
		all[g.id] = counts
	})
	return all
}

// Dependencies returns the tracker of this server's own dependencies.
func (r *Registry) Dependencies() *dependency.Tracker { return r.dependencies }

// MergePeerDependencies replaces the failing dependencies of another server.
func (r *Registry) MergePeerDependencies(server string, failing []*musterv1.FailingDependency) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.peerDependencies[server] = failing
}

// ServerDependencies returns the failing dependencies of all servers, by group.
func (r *Registry) ServerDependencies() map[string][]*musterv1.FailingDependency {
	all := r.dependencies.Failing()
	r.mu.RLock()
	for _, server := range slices.Sorted(maps.Keys(r.peerDependencies)) {
		all = append(all, r.peerDependencies[server]...)
	}
	r.mu.RUnlock()
	groups := map[string][]*musterv1.FailingDependency{}
	for _, d := range all {
		groups[d.GetGroup()] = append(groups[d.GetGroup()], d)
	}
	return groups
}
