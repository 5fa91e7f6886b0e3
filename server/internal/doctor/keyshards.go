package doctor

import (
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// checkKeyShards names the groups whose level lets Envoy crash. It fails for those that have an Envoy.
func (f *Facts) checkKeyShards(out *findings) {
	for _, group := range slices.Sorted(maps.Keys(f.KeyShards)) {
		l := f.KeyShards[group]
		if l.Has(level.DirectKeyShards) {
			continue
		}
		severity := warning
		if slices.ContainsFunc(f.Fleet.GetDataPlanes(), func(dp *musterv1.DataPlane) bool {
			return dp.GetGroup() == group && node.IsEnvoy(dp.GetUserAgent())
		}) {
			severity = failure
		}
		action := fmt.Sprintf("Raise the group with muster group update %s --level %s, and change no credential until the drain time has passed.",
			group, level.DirectKeyShards.Level())
		out.add(severity, group, action, "Envoy can crash if a credential changes as a drain ends: group %s has its credentials in shards, at level %s", group, l)
	}
}
