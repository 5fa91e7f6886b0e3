package precedence

import (
	"cmp"
	"fmt"
	"math"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Place is a listener, a host and the literal start of a path. Priorities order only the routes of one place.
type Place struct {
	listener, host, literal string
	exact                   bool
}

// Route is what decides the order of a route.
type Route struct {
	// Places has one entry for each combination of listener, host and URI.
	Places []Place

	// parameters are the rest of the URI of each place, without names.
	parameters []string
	priority   int64
	methods    []string
	// equals are the values that conditions demand, by variable.
	equals map[string]string
}

var parameterName = regexp.MustCompile(`([:*])[^/]+`)

// New describes a route of a service, which may be nil.
func New(r *musterv1.Route, service *musterv1.Service) *Route {
	route := &Route{priority: resource.RoutePriority(r), methods: r.GetMethods()}
	for _, uri := range r.GetUris() {
		literal, parameters := resource.SplitURI(uri)
		literal, open := strings.CutSuffix(strings.TrimRight(service.GetPathPrefix(), "/")+literal, "*")
		if plain, err := url.PathUnescape(literal); err == nil {
			literal = plain
		}
		for _, host := range firstOf(r.GetHosts(), service.GetHosts()) {
			if host = strings.TrimSuffix(strings.ToLower(host), "."); host == "*" {
				host = ""
			}
			for _, listener := range firstOf(r.GetListenerIds(), service.GetListenerIds()) {
				route.Places = append(route.Places, Place{listener, host, literal, !open && parameters == ""})
				route.parameters = append(route.parameters, parameterName.ReplaceAllString(parameters, "$1"))
			}
		}
	}
	for _, condition := range r.GetVars().GetValues() {
		if parts := condition.GetListValue().GetValues(); len(parts) == 3 && parts[1].GetStringValue() == "==" {
			if route.equals == nil {
				route.equals = map[string]string{}
			}
			route.equals[parts[0].GetStringValue()] = folded(fmt.Sprint(parts[2].AsInterface()))
		}
	}
	return route
}

// folded is equal for values that one request may both have, in some spelling.
func folded(value string) string {
	if plain, err := url.QueryUnescape(value); err == nil {
		value = strings.ReplaceAll(plain, "+", " ")
	}
	if n, err := strconv.ParseFloat(value, 64); err == nil && len(value) < 16 { // longer ones lose digits
		return fmt.Sprint(n)
	}
	return strings.ToLower(value)
}

// firstOf returns the first list that is not empty, or else one empty string.
func firstOf(lists ...[]string) []string {
	for _, list := range lists {
		if len(list) > 0 {
			return list
		}
	}
	return []string{""}
}

// Conditions counts what a route demands beside its host and path.
func Conditions(r *musterv1.Route) int {
	return min(len(r.GetMethods()), 1) + min(len(r.GetRemoteAddrs()), 1) + len(r.GetVars().GetValues())
}

// Excludes reports whether methods or == conditions keep any request from matching both routes.
func (r *Route) Excludes(other *Route) bool {
	for name, value := range r.equals {
		if wanted, found := other.equals[name]; found && wanted != value {
			return true
		}
	}
	return len(r.methods) > 0 && len(other.methods) > 0 && !slices.ContainsFunc(r.methods, func(m string) bool { return slices.Contains(other.methods, m) })
}

// entry is a route at a place.
type entry struct {
	index      int
	priority   int64
	parameters string
}

// compare puts the entry first that is to win. Muster prefers longer parameters at equal priority.
func (a entry) compare(b entry) int {
	length := func(e entry) int { return len(strings.TrimSuffix(e.parameters, "*")) }
	return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(length(b), length(a)), strings.Compare(a.parameters, b.parameters), cmp.Compare(a.index, b.index))
}

// Above returns the next higher priority, or the same at the end of its width: a step must not turn a priority
// that fits into 32 bits into one that does not.
func Above(priority int64) int64 {
	if priority == math.MaxInt32 || priority == math.MaxInt64 {
		return priority
	}
	return priority + 1
}

// below is the opposite of [Above].
func below(priority int64) int64 { return ^Above(^priority) }

// maxPasses bounds Untie where routes with several URIs ask for contradictory orders. Without parameters one
// pass is enough.
const maxPasses = 8

// Untie returns a priority for each route, such that of two with equal path and priority that can match one
// request the earlier wins, and all others keep their order. It only lowers priorities, as little as it must: a
// route that is added at the end changes none that comes before it. The time is quadratic in the number of
// routes at one place.
func Untie(routes []*Route) []int64 {
	priorities, order, places := make([]int64, len(routes)), make([]int, len(routes)), map[Place][]entry{}
	for i, r := range routes {
		priorities[i], order[i] = r.priority, i
		for n, place := range r.Places {
			places[place] = append(places[place], entry{i, r.priority, r.parameters[n]})
		}
	}
	for _, entries := range places {
		slices.SortFunc(entries, entry.compare)
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(routes[b].priority, routes[a].priority) })
	for pass, changed := 0, true; changed && pass < maxPasses; pass++ {
		changed = false
		for _, i := range order {
			for n, place := range routes[i].Places {
				own := entry{i, routes[i].priority, routes[i].parameters[n]}
				at, _ := slices.BinarySearchFunc(places[place], own, entry.compare)
				for _, winner := range slices.Backward(places[place][:at]) {
					limit := priorities[winner.index]
					if limit > priorities[i] || winner.index == i {
						continue
					}
					if winner.priority != own.priority || winner.parameters == own.parameters {
						limit = below(limit)
					}
					if limit < priorities[i] && !routes[i].Excludes(routes[winner.index]) {
						priorities[i], changed = limit, true
					}
				}
			}
		}
	}
	return priorities
}
