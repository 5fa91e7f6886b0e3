package compile

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/internal/reduced"
)

// A route is compiled from the reduced values of its service, upstreams and plugin config, and from the nodeFacts of the
// upstreams. While those stay the same, a change of such an object does not compile its routes. A route that needs the nodes
// or the labels themselves gets them from a function of this file, which lists the route in the index as their reader.

// The prefixes of the index entries of those readers. The key of the object follows.
const (
	nodeReaders  = "details/nodes/"
	labelReaders = "details/labels/"
)

// nodeFacts is all that a route learns of the nodes of an upstream.
type nodeFacts struct {
	retries uint32
	// several is set if there may be more than one node, and balanced if more than one may get requests.
	several, balanced bool
	// named is set if the only node has a DNS name.
	named bool
	// unweighted and missed are warnings, or zero: of nodes that get no requests, and of nodes that retries may not reach.
	unweighted, missed difference
}

func factsOf(u *musterv1.Upstream) nodeFacts {
	return nodeFacts{
		retries:    retriesOf(u),
		several:    len(u.GetNodes()) > 1 || followsRegistry(u),
		balanced:   len(weightsOf(u)) > 1 || followsRegistry(u),
		named:      len(u.GetNodes()) == 1 && !isAddress(u.GetNodes()[0]),
		unweighted: unweightedNodes(u), missed: missedNodes(u),
	}
}

func isAddress(n *musterv1.Node) bool {
	_, is := ipOf(n)
	return is
}

// routeUpstream is an upstream as routes see it. It is immutable.
type routeUpstream struct {
	*musterv1.Upstream // reduced
	nodeFacts
	// hiddenNodes are only for withNodes.
	hiddenNodes []*musterv1.Node
}

// noUpstream is that of a route that forwards nothing.
func noUpstream() *routeUpstream { return reduceUpstream(&musterv1.Upstream{}) }

func reduceUpstream(u *musterv1.Upstream) *routeUpstream {
	return &routeUpstream{reduced.Upstream(u), factsOf(u), u.GetNodes()}
}

// inheritance is what a route compiler knows of the route's service beyond the reduced value.
type inheritance struct {
	// hiddenService is only for the functions of this file.
	hiddenService *musterv1.Service
	// upstreams holds the results of reduce.
	upstreams map[*musterv1.Upstream]*routeUpstream
}

// inherit gives the route its service.
func (c *routeCompiler) inherit(s *musterv1.Service) {
	c.service, c.hiddenService = reduced.Service(s), s
}

// reduce returns an upstream as routes see it; nil for nil.
func (c *routeCompiler) reduce(u *musterv1.Upstream) *routeUpstream {
	known := c.upstreams[u]
	if known == nil && u != nil {
		known = reduceUpstream(u)
		c.upstreams[u] = known
	}
	return known
}

// ownUpstream returns the upstream that the route contains, or the shared one that it names, whose key is owner then.
func (c *routeCompiler) ownUpstream() (_ *routeUpstream, owner resource.Key) {
	u, owner := upstreamOf(c.view, c.route.GetUpstream(), c.route.GetUpstreamId())
	return c.reduce(u), owner
}

// inheritedUpstream is ownUpstream for the route's service.
func (c *routeCompiler) inheritedUpstream() (_ *routeUpstream, owner resource.Key) {
	u, owner := upstreamOf(c.view, c.hiddenService.GetUpstream(), c.service.GetUpstreamId())
	return c.reduce(u), owner
}

// sharedUpstream returns the group's upstream with an id, or nil.
func (c *routeCompiler) sharedUpstream(id string) *routeUpstream {
	u, _ := upstreamOf(c.view, nil, id)
	return c.reduce(u)
}

// serviceUpstream returns the upstream of the route's service with an id, or nil.
func (c *routeCompiler) serviceUpstream(id string) *routeUpstream {
	for _, named := range c.hiddenService.GetUpstreams() {
		if cmp.Or(named.GetId(), named.GetName()) == id {
			return c.reduce(named)
		}
	}
	return nil
}

// withNodes returns an upstream of owner with its nodes, and has the route compiled again when those change.
func (c *routeCompiler) withNodes(u *routeUpstream, owner resource.Key) *musterv1.Upstream {
	if owner != c.key {
		c.programs = append(c.programs, plugin.Part{Name: nodeReaders + owner.String()})
	}
	whole := reduced.Upstream(u.Upstream)
	whole.Nodes = u.hiddenNodes
	return whole
}

// serviceForPlugins returns the route's service, or nil. A plugin that asks for the labels has the route compiled again when those change.
func (c *routeCompiler) serviceForPlugins() *plugin.RouteService {
	if c.service == nil {
		return nil
	}
	return &plugin.RouteService{Reduced: c.service, Labels: func() map[string]string {
		key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: c.service.GetId()}
		c.programs = append(c.programs, plugin.Part{Name: labelReaders + key.String()})
		return c.hiddenService.GetLabels()
	}}
}

// changedDetails returns a changed object before and after the transaction, if the two differ at most in the details that
// package reduced leaves out, and both can be trusted. Otherwise both results are nil.
func (t *txn) changedDetails(change state.Change) (before, after *musterv1.Resource) {
	if change.Before == nil || change.After == nil {
		return nil, nil
	}
	// The entries of a change that was read from the history lack the secrets.
	was, had := t.from.usage.view.Get(change.Key)
	is, has := t.view.Get(change.Key)
	if !had || !has || was.Created != is.Created || !reduced.Equal(was.Served(), is.Served()) {
		return nil, nil
	}
	earlier := worker{view: t.from.usage.view, checked: map[resource.Key]resource.Problems{}}
	if len(t.obstacles(change.Key))+len(earlier.obstacles(change.Key)) > 0 {
		return nil, nil
	}
	return was.Served(), is.Served()
}

// scheduleDetailReaders is scheduleUsers for a change that most routes cannot see. It reports whether the change is such a one.
func (t *txn) scheduleDetailReaders(change state.Change) bool {
	before, after := t.changedDetails(change)
	if after == nil || !reduced.EqualUpstreams(before, after, func(a, b *musterv1.Upstream) bool { return factsOf(a) == factsOf(b) }) {
		return false
	}
	schedule := func(prefix string) {
		for _, p := range partsAt(t.parts.Root(), "\x00"+prefix+change.Key.String()+"\x00") {
			t.todo[p.origin.ID] = struct{}{}
		}
	}
	if !reduced.EqualUpstreams(before, after, sameNodes) {
		schedule(nodeReaders)
		t.moved = append(t.moved, change.Key)
	}
	if !maps.Equal(before.GetService().GetLabels(), after.GetService().GetLabels()) {
		schedule(labelReaders)
	}
	t.scheduleStreams(change.Key)
	return true
}

func sameNodes(a, b *musterv1.Upstream) bool {
	return slices.EqualFunc(a.GetNodes(), b.GetNodes(), func(x, y *musterv1.Node) bool { return proto.Equal(x, y) })
}
