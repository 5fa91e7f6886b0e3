package rollout

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// allRoutes is the sum of a side. It shows what no single route does, such as the 404s of a deleted one.
	allRoutes = "*"
	// changedRoutes is the sum of the routes that a change reaches. It shows what happens to many rarely used ones.
	changedRoutes = "the changed routes"
	// maxRoutes bounds the routes of a side, whose names data planes report. Others count only in the sums.
	maxRoutes = 100_000
	// maxStoredRoutes bounds the routes of a side in a baseline that goes into the log.
	maxStoredRoutes = 200
)

// side is the traffic of some data planes, by route.
type side map[string]*musterv1.RouteTraffic

// add adds requests under each of some names.
func (s side) add(t *musterv1.RouteTraffic, names ...string) {
	for _, name := range names {
		if s[name] == nil && (len(s) < maxRoutes || isSum(name)) {
			s[name] = &musterv1.RouteTraffic{Route: name}
		}
		if sum := s[name]; sum != nil {
			counts.Add(sum, t)
		}
	}
}

func isSum(route string) bool { return route == allRoutes || route == changedRoutes }

// merged returns the sum of sides.
func merged(sides ...side) side {
	all := side{}
	for _, s := range sides {
		for route, t := range s {
			all.add(t, route)
		}
	}
	return all
}

// sum returns the traffic of some routes together; nil if they have none.
func (s side) sum(routes []string) *musterv1.RouteTraffic {
	if len(routes) == 1 {
		return s[routes[0]]
	}
	all := side{}
	for _, route := range routes {
		if t := s[route]; t != nil {
			all.add(t, allRoutes)
		}
	}
	return all[allRoutes]
}

func (s side) requests() uint64 { return s[allRoutes].GetRequests() }

// micros returns for how long the data planes counted, together.
func (s side) micros() float64 { return float64(s[allRoutes].GetCountedMicros()) }

func failures(t *musterv1.RouteTraffic) share { return share{t.GetErrors(), t.GetRequests()} }

// unsuccessful returns the share of requests with any outcome but success.
func unsuccessful(t *musterv1.RouteTraffic) share {
	return share{min(t.GetRequests(), t.GetErrors()+t.GetDenied()+t.GetRefused()+t.GetRedirected()), t.GetRequests()}
}

// period is the traffic of some time, by the part that the data planes have in the current step.
type period struct {
	// joining are the data planes that the step adds, and earlier the other members of the cohort.
	joining, earlier, rest side
}

func newPeriod() period { return period{side{}, side{}, side{}} }

// forOthers returns a baseline for data planes that take the place of the joining ones. If they are alike, as at the
// same site, the shares of outcomes still hold, but not the rates.
func (p period) forOthers(alike bool) period {
	joining := side{}
	if alike {
		joining = merged(p.joining)
	}
	if all := joining[allRoutes]; all != nil {
		all.CountedMicros = 0
	}
	return period{joining, p.earlier, p.rest}
}

// stored returns a period as a baseline for the log, with the sums, the changed routes and then the busiest ones.
func (s *scope) stored(p period) *musterv1.RolloutBaseline {
	rank := func(t *musterv1.RouteTraffic) int {
		return slices.Index([]bool{isSum(t.GetRoute()), s.reached[t.GetRoute()], true}, true)
	}
	top := func(s side) []*musterv1.RouteTraffic {
		routes := slices.SortedFunc(maps.Values(s), func(a, b *musterv1.RouteTraffic) int {
			return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.GetRequests(), a.GetRequests()), cmp.Compare(a.GetRoute(), b.GetRoute()))
		})
		routes = routes[:min(len(routes), maxStoredRoutes)]
		for i := range routes {
			routes[i] = proto.CloneOf(routes[i])
			routes[i].Latency = nil
		}
		return routes
	}
	return &musterv1.RolloutBaseline{Joining: top(p.joining), Earlier: top(p.earlier), Rest: top(p.rest)}
}

// restored is the inverse of stored. b may be nil.
func restored(b *musterv1.RolloutBaseline) period {
	load := func(routes []*musterv1.RouteTraffic) side {
		s := side{}
		for _, t := range routes {
			s.add(t, t.GetRoute())
		}
		return s
	}
	return period{load(b.GetJoining()), load(b.GetEarlier()), load(b.GetRest())}
}
