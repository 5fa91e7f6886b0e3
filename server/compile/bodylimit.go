package compile

import (
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// The filter of client-control holds a request until its body is complete, or passes the body through the
// agent. These routes spare the requests that do not need it. A request that matches none of them still
// meets the filter.

// unbuffered returns copies of a route with a body limit, without the filter: for requests with
// Content-Length, which tooLarge has checked, unless all are to be buffered, and for WebSockets, which never end.
func unbuffered(route *routev3.Route, o *plugin.Output) (out []*routev3.Route) {
	if route.TypedPerFilterConfig[plugin.BodyLimit] == nil && route.TypedPerFilterConfig[plugin.StreamedBodyLimit] == nil {
		return nil
	}
	if !o.Buffered {
		out = append(out, withoutBuffer(route, "content-length"))
	}
	if len(route.GetRoute().GetUpgradeConfigs()) > 0 {
		socket := withoutBuffer(route, "upgrade") // Envoy has removed the header from other requests
		socket.Match.Headers = append(socket.Match.Headers, absent(wire.ChunkedHeader))
		out = append(out, socket)
	}
	return out
}

// withoutGRPCBuffering omits proxy-control if the route's upstream speaks gRPC, whose streams would stall. APISIX does not
// buffer them either.
func (c *routeCompiler) withoutGRPCBuffering(configs []plugin.Configured) []plugin.Configured {
	at := slices.IndexFunc(configs, func(p plugin.Configured) bool { return p.Name == plugin.ProxyControl })
	if at < 0 || !c.speaksGRPC() {
		return configs
	}
	return slices.Concat(configs[:at], configs[at+1:])
}

func (c *routeCompiler) speaksGRPC() bool {
	return strings.HasPrefix(c.upstreamOfRoute().GetScheme(), "grpc")
}

// updateBodyLimit finds the limit of the global rules, and has all routes compiled if it has changed.
func (t *txn) updateBodyLimit() {
	if !t.ruleSet {
		return
	}
	if t.bodyLimit = t.plugins.GlobalBodyLimit(rulesOf(t.view)); t.bodyLimit != t.from.bodyLimit {
		for e := range t.view.All(musterv1.Kind_KIND_ROUTE) {
			t.todo[e.Key.ID] = struct{}{}
		}
	}
}

// tooLarge returns the routes that refuse a Content-Length above the limit without waiting for the body.
func (c *routeCompiler) tooLarge(route *routev3.Route, p pattern, o *plugin.Output) []*routev3.Route {
	if o.MaxBody == 0 {
		return nil
	}
	above := &routev3.HeaderMatcher{Name: "content-length", InvertMatch: true, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{
		StringMatch: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: plugin.AtMost(o.MaxBody)}}},
	}}
	refusal := plugin.Answer{Match: []*routev3.HeaderMatcher{above}, Status: 413, Body: "Payload Too Large"}
	out := c.answers(route, p, []plugin.Answer{refusal}, o.Origins)
	for _, r := range out {
		removeBodyFilter(r)
	}
	return out
}

// tooLargeReply gives the refusals of plugin.BodyLength their status.
func tooLargeReply() *hcmv3.ResponseMapper {
	return &hcmv3.ResponseMapper{
		Filter:     detailed("response.code_details.startsWith('rbac_access_denied_matched_policy[" + plugin.TooLargePolicy + "')"),
		StatusCode: wrapperspb.UInt32(413),
		Body:       inline("Payload Too Large"),
	}
}

func withoutBuffer(route *routev3.Route, header string) *routev3.Route {
	one := proto.CloneOf(route)
	removeBodyFilter(one)
	one.Match.Headers = append(one.Match.Headers, &routev3.HeaderMatcher{
		Name: header, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true},
	})
	return one
}

func removeBodyFilter(route *routev3.Route) {
	delete(route.TypedPerFilterConfig, plugin.BodyLimit)
	delete(route.TypedPerFilterConfig, plugin.BodyLength)
	delete(route.TypedPerFilterConfig, plugin.StreamedBodyLimit)
}
