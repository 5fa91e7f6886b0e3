package compile

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// unknownConditions is the number of conditions of a route whose conditions cannot be counted.
// The route then takes precedence over all others with its path and priority.
const unknownConditions = 0xff

// closed returns the placements of a route that cannot be compiled. They respond with 503 to at
// least the requests that the route would take, so that none of them reaches a wider route.
// compiled are the conditions that could be compiled.
func (c *routeCompiler) closed(compiled *conditions) []*placement {
	c.rejected = nil
	placements := c.closedWhere(compiled)
	if c.rejected != nil { // because of a condition, so the route takes all requests for its URIs
		c.unclear = nil
		placements = c.closedWhere(&conditions{n: compiled.n})
	}
	return placements
}

// closedHost returns the host at which a closed route stands for one of its own.
func closedHost(host string) string {
	if covering := coveringHost(host); covering != "*" || host == "*" {
		return covering
	}
	return "" // * would take the requests of all routes without hosts
}

func (c *routeCompiler) closedWhere(conditions *conditions) []*placement {
	hosts := slices.Clone(c.hosts())
	for i, host := range hosts {
		hosts[i] = closedHost(host)
	}
	var placements []*placement
	for _, uri := range c.route.GetUris() {
		p, priority := coveringPattern(c.service, c.route, uri)
		c.expected = 0
		routes := c.unclearRoutes(p)
		for _, one := range conditions.each() {
			route := &routev3.Route{
				Name:     cmp.Or(c.route.GetName(), c.route.GetId()),
				Match:    p.match(),
				Action:   &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 503}},
				Metadata: routeMetadata(c.service, c.route, nil),
			}
			one.apply(route.Match)
			routes = append(routes, route)
			if p != (pattern{literal: "/"}) {
				routes = append(routes, guard(p, one))
			}
		}
		for _, one := range c.unclearConditions() {
			routes = append(routes, guard(p, one))
		}
		placements = append(placements, c.placed(hosts, p, priority, conditions, routes)...)
	}
	return distinct(placements)
}

// priorityOf returns the priority by which a route is ordered. Clients put a closed route first by giving it the
// highest priority of 32 bits, so it must also precede the wider ones.
func priorityOf(r *musterv1.Route) int64 {
	priority := resource.RoutePriority(r)
	if priority == math.MaxInt32 && closed.Is(r.GetPlugins()) {
		return math.MaxInt64
	}
	return priority
}

// coveringPattern returns the pattern and priority of a URI. One in an unknown syntax becomes the
// prefix before its first unusual segment, ahead of all other routes for that prefix.
func coveringPattern(service *musterv1.Service, r *musterv1.Route, uri string) (pattern, int64) {
	prefix := &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{PathPrefix: service.GetPathPrefix()}}}
	route := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Uris: []string{uri}}}}
	switch {
	case len(resource.Unreadable(prefix)) > 0:
		return pattern{literal: plainStart(service.GetPathPrefix())}, math.MaxInt64
	case len(resource.Unreadable(route)) > 0:
		return pattern{literal: trimmedPrefix(service) + plainStart(uri)}, math.MaxInt64
	}
	return parsePattern(trimmedPrefix(service), uri), priorityOf(r)
}

// plainStart returns the leading segments of a path that no pattern syntax gives a meaning.
func plainStart(path string) string {
	if !strings.HasPrefix(path, "/") {
		return "/"
	}
	if at := strings.IndexFunc(path, func(r rune) bool { return r != '/' && !plainCharacter(r) }); at >= 0 {
		path = path[:at]
	}
	return requestPath(path[:strings.LastIndexByte(path, '/')+1])
}

// coveringHost returns the host, or for one in an unknown syntax the wildcard for the labels
// after its last unusual one; "*" if there are none.
func coveringHost(host string) string {
	route := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Hosts: []string{host}}}}
	if len(resource.Unreadable(route)) == 0 {
		return host
	}
	at := strings.LastIndexFunc(host, func(r rune) bool { return !plainCharacter(r) })
	if _, domain, _ := strings.Cut(host[at+1:], "."); at >= 0 && domain != "" {
		return "*." + domain
	}
	return "*"
}

func plainCharacter(r rune) bool {
	return r <= unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_.", r))
}

// routeObstacles returns the obstacles of a route and of the objects that it uses.
func (w *worker) routeObstacles(service *musterv1.Service, route *musterv1.Route) resource.Problems {
	up, shared := upstreamOf(w.view, route.GetUpstream(), route.GetUpstreamId())
	if up == nil {
		up, shared = upstreamOf(w.view, service.GetUpstream(), service.GetUpstreamId())
	}
	return slices.Concat(
		w.obstacles(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: route.GetId()}),
		w.obstacles(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}),
		w.obstacles(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.GetPluginConfigId()}),
		w.obstacles(shared),
		w.obstacles(resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: up.GetTls().GetClientCertId()}),
		w.codeObstacles(service, route),
	)
}

// missingClusters returns a problem for each cluster that a route needs and that is neither in out nor its own.
// Its owner reports the reason.
func missingClusters(out *radix.Node[*Resource], names []string, own []Resource) resource.Problems {
	var problems resource.Problems
	for _, name := range names {
		key := Key{wire.ClusterType, name}
		if _, found := out.Get(outKey(key)); !found && !slices.ContainsFunc(own, func(r Resource) bool { return r.Key == key }) {
			problems = append(problems, resource.Problem{Code: resource.CodeReference, Message: "its upstream in " + name + " cannot be compiled"})
		}
	}
	return problems
}
