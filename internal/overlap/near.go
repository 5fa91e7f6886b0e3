package overlap

import (
	"iter"
	"net/url"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The warning about an overlap. Message takes the names of the two routes.
const (
	Message = "%s matches the same requests as %s, and only one of them gets them"
	Hint    = "give one a higher priority, or a different host, path or condition"
)

// maxMatches bounds the combinations of path, host, method and listener that FindNear compares, because servers run
// it for tenants.
const maxMatches = 100_000

// FindNear is Find for some routes and those of many others that have a host and the start of a path in
// common with one of them. It costs a fraction of Find for each of the others, which may include the former.
// Routes beyond maxMatches are left out. service returns nil for a missing one.
func FindNear(routes []*musterv1.Route, others iter.Seq[*musterv1.Route], service func(id string) *musterv1.Service) []Pair {
	if len(routes) == 0 {
		return nil
	}
	var objects []*musterv1.Resource
	taken := map[string]bool{}
	budget := maxMatches
	take := func(route *musterv1.Route, of *musterv1.Service) {
		n := len(route.GetUris()) * len(firstOf(route.GetHosts(), of.GetHosts())) *
			len(firstOf(route.GetMethods())) * len(firstOf(route.GetListenerIds(), of.GetListenerIds()))
		if n > budget {
			return
		}
		budget -= n
		taken[route.GetId()] = true
		objects = append(objects,
			&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: route}}, &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: of}})
	}
	hosts, starts := map[string]bool{}, map[string]bool{}
	for _, route := range routes {
		of := service(route.GetServiceId())
		take(route, of)
		for _, host := range firstOf(route.GetHosts(), of.GetHosts()) {
			hosts[canonicalHost(host)] = true
		}
		for _, uri := range route.GetUris() {
			starts[literalStart(of, uri)] = true
		}
	}
	for route := range others {
		of := service(route.GetServiceId())
		host, start := false, false
		for _, h := range firstOf(route.GetHosts(), of.GetHosts()) {
			host = host || hosts[canonicalHost(h)]
		}
		for _, uri := range route.GetUris() {
			start = start || host && starts[literalStart(of, uri)]
		}
		if start && !taken[route.GetId()] {
			take(route, of)
		}
	}
	return Find(objects)
}

// literalStart returns the decoded path before its first parameter or wildcard.
func literalStart(service *musterv1.Service, uri string) string {
	path := strings.TrimRight(service.GetPathPrefix(), "/") + uri
	if i := strings.IndexAny(path, ":*"); i >= 0 {
		path = path[:i]
	}
	if plain, err := url.PathUnescape(path); err == nil {
		path = plain
	}
	start, _, _ := strings.Cut(path, ":") // it may have been encoded
	return start
}
