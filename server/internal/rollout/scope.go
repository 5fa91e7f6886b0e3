package rollout

import (
	"maps"
	"slices"

	"github.com/musterhq/muster/server/internal/impact"
)

// scope tells which routes a change can reach.
type scope struct {
	impact.Traffic
	// reached has the changed and the deleted routes, and those that may lose requests. takers has the routes
	// that may get the requests of each.
	reached  map[string]bool
	takers   map[string][]string
	evidence impact.Evidence
}

func newScope(t impact.Traffic) *scope {
	s := &scope{Traffic: t, reached: map[string]bool{}, takers: map[string][]string{}}
	for _, route := range slices.Concat(t.Changed, t.Deleted) {
		s.reached[route] = true
	}
	for _, taker := range slices.Sorted(maps.Keys(t.Takes)) {
		for _, route := range t.Takes[taker] {
			s.reached[route] = true
			if route != taker {
				s.takers[route] = append(s.takers[route], taker)
			}
		}
	}
	return s
}

// reaches reports whether the change can affect the requests of a route, or of a sum.
func (s *scope) reaches(route string) bool {
	return s.Wide || s.reached[route] || route == changedRoutes
}

func (s *scope) isNew(route string) bool {
	_, added := slices.BinarySearch(s.Added, route)
	return added
}

// dropped reports whether a route is deleted, and no changed route may get its requests.
func (s *scope) dropped(route string) bool {
	_, deleted := slices.BinarySearch(s.Deleted, route)
	_, namesake := slices.BinarySearch(s.Changed, route)
	return deleted && !namesake && len(s.takers[route]) == 0
}

// guarded reports whether refusals on a route, or in a sum, may be the purpose of the change.
func (s *scope) guarded(route string) bool {
	return s.AllGuarded || s.Guarded[route] || (isSum(route) && len(s.Guarded) > 0)
}

// needsTraffic reports whether the change can harm any request that is served today.
func (s *scope) needsTraffic() bool { return s.Wide || len(s.reached) > 0 }

// witnesses returns the routes whose requests must show that the change is harmless.
func (s *scope) witnesses() []string {
	if len(s.Changed) == 0 {
		return []string{allRoutes}
	}
	return s.Changed
}
