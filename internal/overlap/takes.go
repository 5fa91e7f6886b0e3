package overlap

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// maxTaken bounds the result of [Index.TakenBy].
const maxTaken = 100

// maxReach bounds the bytes of a [Reach].
const maxReach = 8 << 20

// Index tells which routes may lose requests to another route. It ignores conditions and priorities, and so errs
// towards reporting a route. The zero value is empty.
type Index struct {
	hosts  map[string][]pattern
	sorted bool
}

// pattern is one path of a route.
type pattern struct {
	start   string // see literalStart
	exact   bool
	route   *musterv1.Route
	leaving bool
	// hostless is set for a route without hosts, which comes after those with the host `*`.
	hostless bool
}

func patternsOf(route *musterv1.Route, service *musterv1.Service) (patterns []pattern) {
	if route.Status != nil && route.GetStatus() == 0 {
		return nil
	}
	for _, uri := range route.GetUris() {
		patterns = append(patterns, pattern{start: literalStart(service, uri), exact: !strings.ContainsAny(service.GetPathPrefix()+uri, ":*%"), route: route})
	}
	return patterns
}

// Add adds a route. If it is leaving its place, a wider route gets its requests too. service may be nil.
func (x *Index) Add(route *musterv1.Route, service *musterv1.Service, leaving bool) {
	x.sorted = false
	if x.hosts == nil {
		x.hosts = map[string][]pattern{}
	}
	for _, p := range patternsOf(route, service) {
		p.leaving, p.hostless = leaving, len(route.GetHosts())+len(service.GetHosts()) == 0
		for _, host := range firstOf(route.GetHosts(), service.GetHosts()) {
			x.hosts[canonicalHost(host)] = append(x.hosts[canonicalHost(host)], p)
		}
	}
}

// TakenBy returns the ids of the other routes whose requests a route may take, sorted.
func (x *Index) TakenBy(route *musterv1.Route, service *musterv1.Service) []string {
	if !x.sorted {
		for _, patterns := range x.hosts {
			slices.SortFunc(patterns, func(a, b pattern) int {
				return cmp.Or(strings.Compare(a.start, b.start), strings.Compare(a.route.GetId(), b.route.GetId()))
			})
		}
		x.sorted = true
	}
	taken := map[string]bool{}
	var ids []string
	// take visits the patterns from a start on, while they match.
	take := func(patterns []pattern, start string, matches func(pattern) bool, loses func(pattern) bool) {
		i, _ := slices.BinarySearchFunc(patterns, start, func(p pattern, start string) int { return strings.Compare(p.start, start) })
		for ; i < len(patterns) && len(ids) < maxTaken && matches(patterns[i]); i++ {
			if other := patterns[i].route; loses(patterns[i]) && other.GetId() != route.GetId() && !taken[other.GetId()] && shareMethod(route, other) {
				taken[other.GetId()], ids = true, append(ids, other.GetId())
			}
		}
	}
	parameter := hasParameter(route)
	for _, host := range firstOf(route.GetHosts(), service.GetHosts()) {
		// The most specific host takes precedence, and then the longest path.
		for i, wider := range hostAndWider(canonicalHost(host)) {
			for _, own := range patternsOf(route, service) {
				for n := len(own.start); n >= 0; n-- {
					take(x.hosts[wider], own.start[:n],
						func(p pattern) bool { return p.start == own.start[:n] }, func(p pattern) bool { return !p.exact || n == len(own.start) })
				}
				if !own.exact {
					take(x.hosts[wider], own.start,
						func(p pattern) bool { return strings.HasPrefix(p.start, own.start) },
						func(p pattern) bool {
							winsByHost := i > 0 || (host == "*" && p.hostless)
							return winsByHost || parameter || p.leaving
						})
				}
			}
		}
	}
	slices.Sort(ids)
	return ids
}

func hasParameter(route *musterv1.Route) bool {
	return slices.ContainsFunc(route.GetUris(), func(uri string) bool { return strings.ContainsAny(uri, ":%") })
}

// anyHost stands for the host in the places by which routes are found on all hosts.
const anyHost = "\x01"

// Places returns a text for each host and path of a route, and one for each path alone. service may be nil.
func Places(route *musterv1.Route, service *musterv1.Service) (places []string) {
	for _, p := range patternsOf(route, service) {
		places = append(places, anyHost+"\x00"+p.start+"\x00")
		for _, host := range firstOf(route.GetHosts(), service.GetHosts()) {
			places = append(places, canonicalHost(host)+"\x00"+p.start+"\x00")
		}
	}
	return places
}

// PlaceOfService returns a text that is equal for two forms of a service whose routes have the same [Places].
func PlaceOfService(service *musterv1.Service) string {
	return strings.Join(append([]string{service.GetPathPrefix()}, service.GetHosts()...), "\x00")
}

// Reach collects prefixes of [Places]. The zero value is empty.
type Reach struct {
	Prefixes []string
	size     int
}

// Add adds the places of the routes that a route may take from: [Index.TakenBy] has the same result for it if the index lacks
// routes that are not leaving and have no place with one of the prefixes. It returns false if the prefixes would take too much
// memory, and are incomplete.
func (r *Reach) Add(route *musterv1.Route, service *musterv1.Service) bool {
	patterns, parameter := patternsOf(route, service), hasParameter(route)
	for _, host := range firstOf(route.GetHosts(), service.GetHosts()) {
		for i, wider := range hostAndWider(canonicalHost(host)) {
			for _, own := range patterns {
				if !r.add(wider, own.start, !own.exact && (i > 0 || parameter || host == "*")) {
					return false
				}
			}
		}
	}
	return true
}

// AddTakers is Add for the other direction: the places of the routes for which [Index.TakenBy] may return a route.
func (r *Reach) AddTakers(route *musterv1.Route, service *musterv1.Service) bool {
	patterns := patternsOf(route, service)
	for _, host := range firstOf(route.GetHosts(), service.GetHosts()) {
		if host = canonicalHost(host); host == "" || host[0] == '*' {
			host = anyHost
		}
		for _, own := range patterns {
			if !r.add(host, own.start, !own.exact) {
				return false
			}
		}
	}
	return true
}

// add adds the places of a host at a start and above it, and perhaps those below.
func (r *Reach) add(host, start string, withBelow bool) bool {
	below := host + "\x00" + start
	if r.size += (len(start) + 2) * (len(below) + 16); r.size > maxReach {
		return false
	}
	for n := len(host) + 1; n <= len(below); n++ {
		r.Prefixes = append(r.Prefixes, below[:n]+"\x00")
	}
	if withBelow {
		r.Prefixes = append(r.Prefixes, below)
	}
	return true
}

// hostAndWider returns a canonical host, and then the less specific ones that match all its requests.
func hostAndWider(host string) []string {
	hosts := []string{host}
	for i := range host {
		if wider := "*" + host[i:]; i > 0 && wider != host {
			hosts = append(hosts, wider)
		}
	}
	if host != "" {
		hosts = append(hosts, "")
	}
	return hosts
}

func shareMethod(a, b *musterv1.Route) bool {
	return len(a.GetMethods()) == 0 || len(b.GetMethods()) == 0 ||
		slices.ContainsFunc(a.GetMethods(), func(method string) bool { return slices.Contains(b.GetMethods(), method) })
}

// SameRequests reports whether two forms of a route match the same requests with the same precedence.
func SameRequests(a *musterv1.Route, ofA *musterv1.Service, b *musterv1.Route, ofB *musterv1.Service) bool {
	matching := func(r *musterv1.Route, s *musterv1.Service) *musterv1.Route {
		return &musterv1.Route{
			Uris: append([]string{s.GetPathPrefix()}, r.GetUris()...), Hosts: firstOf(r.GetHosts(), s.GetHosts()), ListenerIds: firstOf(r.GetListenerIds(), s.GetListenerIds()),
			Methods: r.GetMethods(), RemoteAddrs: r.GetRemoteAddrs(), Vars: r.GetVars(), Priority: r.Priority, WidePriority: r.GetWidePriority(), Status: r.Status,
		}
	}
	return proto.Equal(matching(a, ofA), matching(b, ofB))
}

// Covers reports whether route a certainly matches all requests of route b, with at least its priority. Their
// services may be nil.
func Covers(a *musterv1.Route, ofA *musterv1.Service, b *musterv1.Route, ofB *musterv1.Service) bool {
	if len(patternsOf(b, ofB)) == 0 {
		return true
	}
	hosts := map[string]bool{}
	for _, host := range firstOf(a.GetHosts(), ofA.GetHosts()) {
		hosts[canonicalHost(host)] = true
	}
	for _, host := range firstOf(b.GetHosts(), ofB.GetHosts()) {
		if !hosts[canonicalHost(host)] { // another route may lie between it and a wider host
			return false
		}
	}
	uris := slices.Sorted(slices.Values(b.GetUris()))
	wider, narrower := matchOf(a, ofA), matchOf(b, ofB)
	return len(patternsOf(a, ofA)) > 0 && ofA.GetPathPrefix() == ofB.GetPathPrefix() && resource.RoutePriority(a) >= resource.RoutePriority(b) &&
		len(common(uris, slices.Sorted(slices.Values(a.GetUris())))) == len(uris) && wider.covers(&narrower, &narrower)
}

// literalStart returns the decoded path before its first parameter or wildcard.
func literalStart(service *musterv1.Service, uri string) string {
	path := strings.TrimRight(service.GetPathPrefix(), "/") + uri
	if i := strings.IndexAny(path, ":*"); i >= 0 {
		path = path[:i]
	}
	start, _, _ := strings.Cut(decoded(path), ":") // it may have been encoded
	return start
}

var percentEscape = regexp.MustCompile(`%[[:xdigit:]]{2}`)

// decoded is equal for the spellings of a path that the compiler takes for the same.
func decoded(path string) string {
	if !strings.ContainsAny(path, `%\`) {
		return path
	}
	return strings.ReplaceAll(percentEscape.ReplaceAllStringFunc(path, func(escape string) string {
		plain, _ := url.PathUnescape(escape) // the pattern matches only valid ones
		return plain
	}), `\`, "/")
}

// canonicalHost is empty for any host.
func canonicalHost(host string) string {
	if host = strings.ToLower(strings.TrimSuffix(host, ".")); host == "*" {
		return ""
	}
	return host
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
