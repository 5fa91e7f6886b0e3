package compile

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const (
	// maxNearMisses bounds the routes of a trace without a match.
	maxNearMisses = 5
	// maxCandidates bounds the routes whose conditions are compiled to find them.
	maxCandidates = 100
	// maxListed bounds the values of a field in the reason of a mismatch.
	maxListed = 3
)

// candidate is a route's URI that comes closest to a request.
type candidate struct {
	service *musterv1.Service
	route   *musterv1.Route
	pattern pattern
	// misses counts host and path if they differ from the request's.
	misses int
	// samePath and sameHost count the equal bytes at the beginning of the path and at both ends of the host;
	// alikePath counts those anywhere in the path.
	samePath, sameHost, alikePath int
}

// compared holds the forms of a request's host and path, so that the cost for each route does not grow with them.
type compared struct {
	tiers                         []tier
	reversedHost, path, lowerPath string
}

func compareCandidates(a, b candidate) int {
	return cmp.Or(cmp.Compare(a.misses, b.misses), cmp.Compare(b.samePath, a.samePath), cmp.Compare(b.sameHost, a.sameHost), cmp.Compare(b.alikePath, a.alikePath))
}

// nearMisses returns the routes that come closest to the request: first by host and path, then by their
// other conditions.
func (t *requestTrace) nearMisses() []*musterv1.TracedRoute {
	var all []candidate
	path := requestPath(t.match.Path)
	to := compared{tiersOf(t.match.Host), reversed(t.match.Host), path, lower(path)}
	for e := range t.view.All(musterv1.Kind_KIND_ROUTE) {
		if c, ok := t.candidate(e.Key.ID, to); ok {
			all = append(all, c)
		}
	}
	slices.SortStableFunc(all, compareCandidates)
	var out []*musterv1.TracedRoute
	rank := map[*musterv1.TracedRoute]int{}
	for _, c := range all[:min(len(all), maxCandidates)] {
		if c.misses > all[0].misses+1 || (c.misses == 2 && all[0].misses < 2) {
			break
		}
		r := t.tracedRoute(c.service, c.route, c.pattern)
		if r.Mismatches = t.mismatches(c); len(r.Mismatches) > 0 {
			out, rank[r] = append(out, r), c.misses
		}
	}
	slices.SortStableFunc(out, func(a, b *musterv1.TracedRoute) int {
		if rank[a] > 0 || rank[b] > 0 {
			return cmp.Compare(rank[a], rank[b])
		}
		return cmp.Compare(len(a.Mismatches), len(b.Mismatches))
	})
	return out[:min(len(out), maxNearMisses)]
}

// candidate compares a route with the request by text alone, which is cheap enough for all of a group.
func (t *requestTrace) candidate(id string, to compared) (best candidate, ok bool) {
	path := to.path
	service, route := t.served(id)
	host := candidate{service: service, route: route, misses: 1}
	for _, h := range (&routeCompiler{service: service, route: route}).hosts() {
		l := tierOf(h)
		if slices.Contains(to.tiers, l) {
			host.misses = 0
		}
		host.sameHost = max(host.sameHost, commonPrefix(l, t.match.Host)+commonPrefix(reversed(l), to.reversedHost))
	}
	for _, uri := range route.GetUris() {
		c := host
		c.pattern = parsePattern(trimmedPrefix(service), uri)
		c.samePath = commonPrefix(lower(c.pattern.literal), to.lowerPath)
		for i := range min(len(c.pattern.literal), len(path)) {
			if c.pattern.literal[i] == path[i] {
				c.alikePath++
			}
		}
		if !strings.HasPrefix(path, c.pattern.literal) || (c.pattern.exact && path != c.pattern.literal) {
			c.misses++
		}
		if !ok || compareCandidates(c, best) < 0 {
			best, ok = c, true
		}
	}
	return best, ok
}

func commonPrefix(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// mismatches returns the conditions of a route that the request does not meet. Each is compiled alone and
// given to the matcher.
func (t *requestTrace) mismatches(c candidate) (out []*musterv1.TraceMismatch) {
	miss := func(field, format string, args ...any) {
		out = append(out, &musterv1.TraceMismatch{Field: field, Reason: fmt.Sprintf(format, args...)})
	}
	meets := func(only *musterv1.Route) bool {
		conditions, _ := conditionsOf(only)
		return t.meets(conditions)
	}
	route := c.route
	if !enabled(route.Status) {
		miss("status", "the route is disabled")
	}
	hosts, tiers := (&routeCompiler{service: c.service, route: route}).hosts(), tiersOf(t.match.Host)
	if !slices.ContainsFunc(hosts, func(h string) bool { return slices.Contains(tiers, tierOf(h)) }) {
		miss("hosts", "the host %s is not %s", t.match.Host, listed(hosts))
	}
	if !slices.ContainsFunc(route.GetUris(), func(uri string) bool { return t.match.Meets(parsePattern(trimmedPrefix(c.service), uri).match()) }) {
		miss("uris", "the path %s does not match %s", t.match.Path, c.pattern)
	}
	if !meets(&musterv1.Route{Methods: route.GetMethods()}) {
		miss("methods", "the method %s is not %s", t.req.Method, listed(route.GetMethods()))
	}
	if !meets(&musterv1.Route{RemoteAddrs: route.GetRemoteAddrs()}) {
		miss("remote_addrs", "the client's address is not in %s", listed(route.GetRemoteAddrs()))
	}
	listeners := &conditions{}
	listeners.onListeners(listenersOf(c.service, route))
	if !t.meets(listeners) {
		miss("listener_ids", "the listener %s is not %s", t.out.Listener, listed(listenersOf(c.service, route)))
	}
	vars, _ := resource.ParseVars(route.GetVars())
	for _, v := range vars {
		if !t.holds(v) {
			miss("vars"+v.Path, "%s is false", publicExpression(route, v))
		}
	}
	return out
}

// publicExpression returns one of a route's vars as it is written, with secrets masked.
func publicExpression(route *musterv1.Route, v resource.Condition) string {
	vars := resource.Redact(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Vars: route.GetVars()}}}).GetRoute().GetVars()
	var expression any = vars.AsSlice()
	if i, err := strconv.Atoi(strings.Trim(v.Path, "[]")); err == nil && i < len(vars.GetValues()) {
		expression = vars.GetValues()[i].AsInterface()
	}
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	if encoder.Encode(expression) != nil {
		return "the expression"
	}
	return strings.TrimSpace(b.String())
}

// listed joins the first values with "or".
func listed(values []string) string {
	text := strings.Join(values[:min(len(values), maxListed)], " or ")
	if more := len(values) - maxListed; more > 0 {
		text += fmt.Sprintf(" or %d more", more)
	}
	return text
}
