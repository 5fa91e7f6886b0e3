package gateway

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/internal/routeindex"
	"github.com/musterhq/muster/wire"
)

// routePart is a compiled part of the catch-all; see wire.CatchAll. It is immutable.
type routePart struct {
	name   string
	digest wire.Digest
	routes []*route
	// prefixes has the routeindex.Route.Prefix of each route.
	prefixes []string
}

func (g *Gateway) decodePart(name string, body *anypb.Any) (*routePart, error) {
	m := &routev3.VirtualHost{}
	if err := g.checker.decode(body, m); err != nil {
		return nil, err
	}
	messages := m.GetRoutes()
	m.Routes = nil
	if proto.Size(m) > 0 {
		return nil, errors.New("a part of the catch-all has other fields than routes")
	}
	routes, err := g.newRoutes(messages)
	if err != nil {
		return nil, err
	}
	p := &routePart{name: name, digest: wire.PartDigest(name, body.GetValue()), routes: routes}
	for _, r := range messages {
		p.prefixes = append(p.prefixes, routeindex.RouteOf(r.GetMatch(), 0).Prefix())
	}
	return p, nil
}

// partRoute is a route by its place.
type partRoute struct {
	part     *routePart
	position int
}

// compare orders routes as the undivided catch-all does.
func (r partRoute) compare(o partRoute) int {
	if r.part == o.part {
		return cmp.Compare(r.position, o.position)
	}
	return strings.Compare(r.part.name, o.part.name)
}

// routeParts holds the parts of the catch-all. It is immutable, and changed versions share structure.
type routeParts struct {
	byName *radix.Tree[*routePart]
	// byPrefix has each route once, and each list is in order.
	byPrefix *radix.Tree[[]partRoute]
	digest   wire.Digest
	// originalPaths counts the parts with a route that forwards the path as the client wrote it.
	originalPaths int
}

func newRouteParts() *routeParts {
	return &routeParts{byName: radix.New[*routePart](), byPrefix: radix.New[[]partRoute]()}
}

// with returns the parts after a change. It costs O(changed routes + others with their prefixes).
func (ps *routeParts) with(changed []*routePart, removed []string) *routeParts {
	next, byName := *ps, ps.byName.Txn()
	added, gone := map[string][]partRoute{}, map[*routePart]bool{}
	removed = slices.Clip(removed)
	for _, p := range changed {
		removed = append(removed, p.name)
	}
	for _, name := range removed {
		if old, found := byName.Delete([]byte(name)); found {
			gone[old] = true
			next.count(old, -1)
			for _, prefix := range old.prefixes {
				added[prefix] = nil
			}
		}
	}
	for _, p := range changed {
		byName.Insert([]byte(p.name), p)
		next.count(p, 1)
		for i, prefix := range p.prefixes {
			added[prefix] = append(added[prefix], partRoute{p, i})
		}
	}
	byPrefix := ps.byPrefix.Txn()
	for prefix, routes := range added {
		before, _ := byPrefix.Get([]byte(prefix))
		routes = slices.DeleteFunc(slices.Concat(before, routes), func(r partRoute) bool { return gone[r.part] })
		slices.SortFunc(routes, partRoute.compare)
		if len(routes) > 0 {
			byPrefix.Insert([]byte(prefix), routes)
		} else {
			byPrefix.Delete([]byte(prefix))
		}
	}
	next.byName, next.byPrefix = byName.Commit(), byPrefix.Commit()
	return &next
}

// count adds a part to the sums, or with a negative sign takes it out of them.
func (ps *routeParts) count(p *routePart, sign int) {
	if sign > 0 {
		ps.digest.Add(p.digest)
	} else {
		ps.digest.Sub(p.digest)
	}
	if forwardsOriginalPath(p.routes) {
		ps.originalPaths += sign
	}
}

// match returns the first route that a request matches.
func (ps *routeParts) match(x *exchange) *route {
	first := ps.firstUnder(x.path, x, partRoute{})
	if strings.Contains(x.path, ";") { // else the header is the path
		first = ps.firstUnder(x.in.Header.Get(wire.PathHeader), x, first)
	}
	if first.part == nil {
		return nil
	}
	return first.part.routes[first.position]
}

// firstUnder returns the first matching route among those whose prefixes begin a path, or first if that is not zero and comes earlier.
func (ps *routeParts) firstUnder(path string, x *exchange, first partRoute) partRoute {
	lists := make([][]partRoute, 0, 8)
	ps.byPrefix.Root().WalkPath([]byte(path), func(_ []byte, routes []partRoute) bool {
		lists = append(lists, routes)
		return false
	})
	for _, routes := range slices.Backward(lists) { // longer prefixes usually come first, and then end the other lists at once
		for _, r := range routes {
			if first.part != nil && r.compare(first) >= 0 {
				break
			}
			if r.part.routes[r.position].match.matches(x) {
				first = r
				break
			}
		}
	}
	return first
}

// compileParts completes the catch-all among the compiled virtual hosts, if it is a head. After any refusal it takes the head out,
// so that all of the earlier catch-all stays.
func (c *change) compileParts(compiled map[string]*virtualHost, names []string) {
	t := c.u.Types[dataplane.VirtualHostType]
	_, digest, sealed := wire.CutSeal(t.Upsert[wire.CatchAll].GetValue())
	changed, errs := decodeAll(names, func(name string) (*routePart, error) {
		if !sealed {
			return nil, errors.New("it comes without a head")
		}
		return c.g.decodePart(name, t.Upsert[name])
	})
	for i, err := range errs {
		if err != nil {
			c.refuse(dataplane.VirtualHostType, names[i], err)
			delete(compiled, wire.CatchAll)
		}
	}
	head := compiled[wire.CatchAll]
	if head == nil || !sealed {
		return
	}
	parts := newRouteParts()
	if before, found := c.old.vhosts.Get([]byte(wire.CatchAll)); found && before.parts != nil {
		parts = before.parts
	}
	if parts = parts.with(changed, t.Remove); parts.digest != digest {
		c.refuse(dataplane.VirtualHostType, wire.CatchAll, errors.New("its parts are not those that its seal names"))
		delete(compiled, wire.CatchAll)
		return
	}
	head.routes, head.index = head.routes[:len(head.routes)-1], nil // without the seal
	head.parts, head.originalPaths = parts, head.originalPaths || parts.originalPaths > 0
}
