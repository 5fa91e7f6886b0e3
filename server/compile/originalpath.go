package compile

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// onlyForGateways gives routes the condition under which an embedded gateway forwards the original path. No request
// meets it on Envoy, so a refusal follows for the requests of the last route, which include those of the others.
func (c *routeCompiler) onlyForGateways(routes []*routev3.Route, p pattern, o *plugin.Output) []*routev3.Route {
	refusal := plugin.Answer{Status: 503, Body: "Envoy cannot forward the original path"}
	closed := c.answers(routes[len(routes)-1], p, []plugin.Answer{refusal}, o.Origins)
	for _, r := range closed {
		removeBodyFilter(r)
	}
	original := &conditions{}
	original.inState(wire.OriginalPathState, exactly("1"))
	for _, r := range routes {
		r.Match.FilterState = slices.Concat(r.Match.FilterState, original.state)
	}
	return append(routes, closed...)
}

// needsOriginalPath reports whether a route has the condition of onlyForGateways.
func needsOriginalPath(r *routev3.Route) bool {
	for _, state := range r.GetMatch().GetFilterState() {
		if state.GetKey() == wire.OriginalPathState {
			return true
		}
	}
	return false
}
