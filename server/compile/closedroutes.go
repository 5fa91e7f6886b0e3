package compile

import (
	"bytes"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/wire"
)

// This file closes the routes in which two revisions of an encoded virtual host differ. See "Between two revisions" in server/xds/DESIGN.md.

// Field numbers of Envoy's Route and Metadata, of a Struct, and of an entry of a map.
const (
	routeMetadataField  protowire.Number = 4
	routePerFilterField protowire.Number = 13
	filterMetadataField protowire.Number = 1
	structFieldsField   protowire.Number = 1
	entryKeyField       protowire.Number = 1
	entryValueField     protowire.Number = 2
)

// Strictness says which differences between the guards of a route close it.
type Strictness uint8

const (
	// InlineGuards closes a route whose own bytes differ in guards. A change of only an external guard leaves it open.
	InlineGuards Strictness = iota + 1
	// AnyGuards closes a route whose guards differ in any way.
	AnyGuards
)

// encodedRoute is a route of a virtual host.
type encodedRoute struct{ body, match []byte }

func encodedRoutesOf(host []byte) (routes []encodedRoute) {
	for _, body := range valuesOf(host, virtualHostRoutesField) {
		routes = append(routes, encodedRoute{body, slices.Concat(valuesOf(body, routeMatchField)...)})
	}
	return routes
}

// guards returns the route's mark, which has the digest of its guards, and the rest of what filters read of the route.
func (r encodedRoute) guards() (mark, inline []byte) {
	inline = slices.Concat(valuesOf(r.body, routePerFilterField)...)
	for _, entry := range valuesOf(slices.Concat(valuesOf(r.body, routeMetadataField)...), filterMetadataField) {
		if string(slices.Concat(valuesOf(entry, entryKeyField)...)) == wire.SlashesFilter {
			mark = withoutField(slices.Concat(valuesOf(entry, entryValueField)...), structFieldsField, func(field []byte) bool {
				return string(slices.Concat(valuesOf(field, entryKeyField)...)) == wire.FiltersKey // other plugins than guards change it too
			})
		} else {
			inline = append(inline, entry...)
		}
	}
	return mark, inline
}

// admitsLike reports whether two routes with one match may stay open. Those without a mark must be equal.
func (r encodedRoute) admitsLike(o encodedRoute, strictness Strictness) bool {
	if bytes.Equal(r.body, o.body) {
		return true
	}
	mark, inline := r.guards()
	otherMark, otherInline := o.guards()
	if mark == nil || otherMark == nil {
		return false
	}
	return bytes.Equal(mark, otherMark) || (strictness == InlineGuards && bytes.Equal(inline, otherInline))
}

// routeCloser builds the routes of a virtual host in which some are closed.
type routeCloser struct {
	routes []byte
	// unavailable is the encoded action of a closed route, and anyPath the match that takes every request.
	unavailable, anyPath []byte
	closed               map[string]bool // by match
	// closesMore is set once a route is closed that the client does not have closed.
	closesMore bool
}

func newRouteCloser() *routeCloser {
	action := &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 503}}
	return &routeCloser{unavailable: marshal(&routev3.Route{Action: action}), anyPath: marshal(notFoundRoute().GetMatch()), closed: map[string]bool{}}
}

// hidden reports whether a closed route takes all the requests of a later one.
func (c *routeCloser) hidden(r encodedRoute) bool {
	return c.closed[string(r.match)] || c.closed[string(c.anyPath)]
}

func (c *routeCloser) keep(r encodedRoute) {
	if !c.hidden(r) {
		c.routes = append(c.routes, field(virtualHostRoutesField, r.body)...)
	}
}

// close adds a route's closed form. held says whether the client has that route.
func (c *routeCloser) close(r encodedRoute, held bool) {
	if c.hidden(r) {
		return
	}
	body := append(field(routeMatchField, r.match), c.unavailable...)
	c.closesMore = c.closesMore || !held || !bytes.Equal(body, r.body)
	c.closed[string(r.match)] = true
	c.routes = append(c.routes, field(virtualHostRoutesField, body)...)
}

// A ClosedHost is a virtual host that responds with 503 to each request whose route has other guards in one of two revisions.
type ClosedHost struct {
	// Before and After differ in the revision from which the open routes come.
	Before, After []byte
	// ClosesMore is false if the first revision has all those routes closed already.
	ClosesMore bool
}

// CloseRoutes compares the virtual host that a client holds with the one that it is to get. It returns nil if no route must be closed.
//
// The result has the routes of both in their order. So a request that reaches an open route has that route in both revisions.
func CloseRoutes(held, next []byte, strictness Strictness) *ClosedHost {
	old, now := encodedRoutesOf(held), encodedRoutesOf(next)
	if len(old) == 0 || len(now) == 0 || !slices.Equal(Domains(held), Domains(next)) || bytes.Equal(held, wire.ClosedVirtualHost(held)) {
		return CloseHost(held, next)
	}
	positions := map[string][]int{} // in old, by match
	for i, r := range old {
		positions[string(r.match)] = append(positions[string(r.match)], i)
	}
	before, after, done := newRouteCloser(), newRouteCloser(), 0
	closeOld := func(end int) {
		for ; done < end; done++ {
			before.close(old[done], true)
			after.close(old[done], true)
		}
	}
	for _, r := range now {
		at := positions[string(r.match)]
		for len(at) > 0 && at[0] < done {
			at = at[1:]
		}
		positions[string(r.match)] = at
		if len(at) > 0 && old[at[0]].admitsLike(r, strictness) {
			closeOld(at[0])
			before.keep(old[done])
			after.keep(r)
			done++
			continue
		}
		if len(at) > 0 {
			closeOld(at[0] + 1)
		}
		before.close(r, false)
		after.close(r, false)
	}
	closeOld(len(old))
	if len(before.closed) == 0 {
		return nil
	}
	return &ClosedHost{Before: withRoutes(held, before.routes), After: withRoutes(next, after.routes), ClosesMore: before.closesMore}
}

// CloseHost is [CloseRoutes] for all routes. held is nil for a virtual host that the client lacks, or whose content is unknown.
// The result has the domains of next, and is nil if that has none.
func CloseHost(held, next []byte) *ClosedHost {
	body := wire.ClosedVirtualHost(next)
	if body == nil {
		return nil
	}
	return &ClosedHost{Before: body, After: body, ClosesMore: !bytes.Equal(body, held)}
}

func withRoutes(host, routes []byte) []byte {
	return append(withoutField(host, virtualHostRoutesField, func([]byte) bool { return true }), routes...)
}

// withoutField returns an encoded message without those values of a length-delimited field that drop selects.
func withoutField(message []byte, number protowire.Number, drop func(value []byte) bool) (rest []byte) {
	for len(message) > 0 {
		_, _, n := protowire.ConsumeField(message)
		if n < 0 {
			break
		}
		if values := valuesOf(message[:n], number); len(values) == 0 || !drop(values[0]) {
			rest = append(rest, message[:n]...)
		}
		message = message[n:]
	}
	return rest
}

// Domains returns those of an encoded virtual host.
func Domains(host []byte) (domains []string) {
	for _, d := range valuesOf(host, virtualHostDomainsField) {
		domains = append(domains, string(d))
	}
	return domains
}

// DomainsOfName returns the domains of the virtual host that the compiler names so for a host and a path, or nil for another name.
func DomainsOfName(name string) []string {
	key, compiled := strings.CutPrefix(name, RouteConfig+"/")
	host, path, hasPath := strings.Cut(key, "|")
	if !compiled || !hasPath {
		return nil
	}
	if path != "" {
		path = "/" + strings.NewReplacer("|", "/", "%7C", "|").Replace(path)
	}
	return nodeDomains(host, path)
}

// HostWithoutRoutes returns an encoded virtual host that has only a name and domains.
func HostWithoutRoutes(name string, domains []string) []byte {
	return marshal(&routev3.VirtualHost{Name: name, Domains: domains})
}

// CoveringHosts returns a function that reports, by their names, whether any of some virtual hosts may get the requests of another that is removed.
func CoveringHosts(names []string) func(removed string) bool {
	hosts := map[string]bool{}
	for _, name := range names {
		host, _, _ := strings.Cut(name, "|")
		hosts[host] = true
	}
	return func(removed string) bool {
		host, _, _ := strings.Cut(removed, "|")
		return hosts[CatchAll] || hosts[host]
	}
}
