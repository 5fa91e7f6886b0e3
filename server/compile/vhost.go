package compile

import (
	"maps"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Field numbers of envoy.config.route.v3.VirtualHost.
const (
	virtualHostNameField    protowire.Number = 1
	virtualHostDomainsField protowire.Number = 2
	virtualHostRoutesField  protowire.Number = 3
)

// notFoundRoute ends virtual hosts. It has no name, so that logs show none.
func notFoundRoute() *routev3.Route {
	return &routev3.Route{
		Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		Action: notFoundAction(),
	}
}

// missingCluster is for routes that lead nowhere. Envoy's cors filter ignores direct responses.
const missingCluster = "404"

// notFoundAction answers 404.
func notFoundAction() *routev3.Route_Route {
	return &routev3.Route_Route{Route: &routev3.RouteAction{
		ClusterSpecifier:            &routev3.RouteAction_Cluster{Cluster: missingCluster},
		ClusterNotFoundResponseCode: routev3.RouteAction_NOT_FOUND,
	}}
}

// badRequestHost answers 400 to paths that have no use but to bypass a route, and 405 to TRACE: an upstream
// would reflect the headers that plugins have added.
func badRequestHost() Resource {
	name := RouteConfig + "/" + wire.RefusedPath
	trace := &conditions{}
	trace.header(":method", exactly("TRACE"), false)
	refusal := &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 405}}
	routes := []*routev3.Route{{Match: anyPath(trace), Action: refusal}, {Match: anyPath(&conditions{}), Action: badRequest()}}
	return Resource{Key: Key{wire.VirtualHostType, name}, View: ViewDelta, Body: marshal(&routev3.VirtualHost{
		// A malformed Host leaves no name in the route key, and `*` needs at least one character.
		Name: name, Domains: []string{"*" + wire.RefusedPath, wire.RefusedPath}, Routes: routes,
	})}
}

func badRequest() *routev3.Route_DirectResponse {
	return &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 400}}
}

// virtualHost builds a VirtualHost from encoded routes, so that a changed route does not
// encode its neighbours again.
type virtualHost struct {
	body     []byte
	notFound []byte
	origins  []resource.Key
	seen     map[resource.Key]struct{}
	shadow   shadow
	hidden   int
}

// commonRoutes are the encoded routes of a virtual host that come from no placement.
type commonRoutes struct {
	first    string
	notFound []byte
	// inserted follows the placement after, if the virtual host of a node has that one.
	inserted []byte
	after    *placement
}

func newVirtualHost(name string, common commonRoutes, size, routes int, domains ...string) *virtualHost {
	v := &virtualHost{
		body:     make([]byte, 0, size+len(name)+len(common.first)+len(common.notFound)+64*len(domains)+16),
		notFound: common.notFound,
		origins:  make([]resource.Key, 0, 2*routes),
		seen:     make(map[resource.Key]struct{}, 2*routes),
	}
	if name != "" { // a part of the catch-all has none
		v.body = protowire.AppendTag(v.body, virtualHostNameField, protowire.BytesType)
		v.body = protowire.AppendString(v.body, name)
	}
	for _, d := range domains {
		v.body = protowire.AppendTag(v.body, virtualHostDomainsField, protowire.BytesType)
		v.body = protowire.AppendString(v.body, d)
	}
	v.body = append(v.body, common.first...)
	return v
}

// encodedRoutes are routes as a virtual host has them.
func encodedRoutes(routes ...*routev3.Route) []byte {
	var b []byte
	for _, r := range routes {
		b = append(b, field(virtualHostRoutesField, marshal(r))...)
	}
	return b
}

// add appends a placement, encoded as body, unless earlier ones take all its requests.
func (v *virtualHost) add(p *placement, body []byte) {
	if v.shadow.hides(p.pattern) {
		v.hidden++
		return
	}
	if !p.conditional {
		v.shadow.add(p.pattern)
	}
	v.body = append(v.body, body...)
	v.origin(p.route)
	if p.service.ID != "" {
		v.origin(p.service)
	}
}

func (v *virtualHost) origin(k resource.Key) {
	if _, seen := v.seen[k]; !seen {
		v.seen[k] = struct{}{}
		v.origins = append(v.origins, k)
	}
}

// finish appends the 404, unless no request reaches it.
func (v *virtualHost) finish() Resource {
	if !v.shadow.hides(pattern{literal: "/"}) {
		v.body = append(v.body, v.notFound...)
	}
	return Resource{Body: v.body, Origins: v.origins, hidden: v.hidden}
}

// shadow knows which patterns are hidden by routes without conditions. Placements are added
// by tier and in order, so within a tier only equal literals hide each other, and those are
// neighbours.
type shadow struct {
	exact, prefix string // the last ones of this tier
	// current holds this tier's prefixes; above those of earlier tiers, by
	// length and literal.
	current []string
	above   map[int]map[string]struct{}
}

func (s *shadow) hides(p pattern) bool {
	if s.prefix != "" && s.prefix == p.literal || p.exact && s.exact != "" && s.exact == p.literal {
		return true
	}
	for n, literals := range s.above {
		if n <= len(p.literal) {
			if _, found := literals[p.literal[:n]]; found {
				return true
			}
		}
	}
	return false
}

func (s *shadow) add(p pattern) {
	if p.exact {
		s.exact = p.literal
	} else {
		s.prefix = p.literal
		s.current = append(s.current, p.literal)
	}
}

// next begins a tier that serves at least the hosts of the one before.
func (s *shadow) next() {
	for _, literal := range s.current {
		if s.above == nil {
			s.above = map[int]map[string]struct{}{}
		}
		if s.above[len(literal)] == nil {
			s.above[len(literal)] = map[string]struct{}{}
		}
		s.above[len(literal)][literal] = struct{}{}
	}
	s.exact, s.prefix, s.current = "", "", s.current[:0]
}

// forget begins a tier that serves other hosts.
func (s *shadow) forget() { *s = shadow{} }

// nodeHost builds the virtual host of a node of an exact host.
func (t tree) nodeHost(n *node, common commonRoutes) Resource {
	var size int
	for _, p := range n.places {
		size += len(p.body) + 8
	}
	v := newVirtualHost(virtualHostName(n.host, n.path), common, size, len(n.places), nodeDomains(n.host, n.path)...)
	for _, l := range tiersOf(n.host) {
		if !isExact(l) && (t.open.Len() == 0 || n.takesAll) {
			break
		}
		for _, p := range t.gather(l, n.path) {
			if v.add(p, p.body); p == common.after {
				v.body = append(v.body, common.inserted...)
			}
		}
		v.shadow.next()
	}
	return v.finish()
}

// nodeDomains returns the domains of the virtual host for an exact host and a path, which is "" for the root.
func nodeDomains(host, path string) []string {
	at := host + path
	if path == "" {
		return []string{at + "/", at + "/*"}
	}
	return []string{at, at + "/", at + "/*"}
}

// compileTree commits the tree and rebuilds the virtual hosts that may differ.
func (t *txn) compileTree() {
	after, dirty, open := t.tree.commit()
	t.after, t.redirect = after, t.globalRedirect()
	commonChanged := t.redirect != t.from.redirect || t.keepsSlashes != t.from.keepsSlashes
	if commonChanged {
		dirty = after.withAllNodes(dirty)
	}
	common := commonRoutes{first: t.redirect, notFound: t.notFound()}
	for _, at := range slices.SortedFunc(maps.Keys(dirty), comparePlaces) {
		key := Key{wire.VirtualHostType, virtualHostName(at.tier, at.path)}
		n, found := after.exact.Get(exactKey(at.tier, at.path))
		if !found {
			t.drop(key)
			continue
		}
		r := after.nodeHost(n, common)
		r.Key, r.View = key, ViewDelta
		t.put(r)
	}
	if len(open) > 0 || commonChanged || t.start {
		t.compileCatchAll(open, common)
	}
}
