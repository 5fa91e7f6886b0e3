package fanout

import (
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Offline reports whether a group is known to have no connected data plane.
func Offline(g *musterv1.Group) bool { return g.DataPlanes != nil && g.GetDataPlanes() == 0 }

// Waves divides groups into waves of some positive sizes and one of the rest; without sizes, into waves of one. Offline groups
// prove nothing, so they go last. They go one by one, because their data planes may be about to reconnect.
func Waves[G any](groups []G, sizes []int, offline func(G) bool) (waves [][]G) {
	connected := slices.DeleteFunc(slices.Clone(groups), offline)
	for i := 0; len(connected) > 0; i++ {
		n := len(connected)
		if len(sizes) == 0 {
			n = 1
		} else if i < len(sizes) {
			n = min(n, sizes[i])
		}
		waves, connected = append(waves, connected[:n]), connected[n:]
	}
	for _, g := range groups {
		if offline(g) {
			waves = append(waves, []G{g})
		}
	}
	return waves
}
