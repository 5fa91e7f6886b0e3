package compile

import (
	"slices"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/routeindex"
	"github.com/musterhq/muster/wire"
)

// Field numbers of Envoy's VirtualHost, Route and RouteList.
const (
	virtualHostMatcherField protowire.Number = 21
	routeMatchField         protowire.Number = 1
	routeListRoutesField    protowire.Number = 1
)

// maxIndexGrowth bounds the size of an indexed virtual host, as a multiple of the compiled one. Copies of routes cannot
// reach it, but the matchers of very deep paths could.
const maxIndexGrowth = 4

// VirtualHostForEnvoy returns a virtual host that finds its routes by an index of their paths, and whether it differs
// from body. One with few routes stays as it is, and so does a raw one that is malformed or has a matcher.
func VirtualHostForEnvoy(body []byte) ([]byte, bool) {
	routes := valuesOf(body, virtualHostRoutesField)
	if len(routes) <= routeindex.MaxListed || len(valuesOf(body, virtualHostMatcherField)) > 0 {
		return body, false
	}
	described := make([]routeindex.Route, len(routes))
	for i, route := range routes {
		match := &routev3.RouteMatch{}
		if proto.Unmarshal(slices.Concat(valuesOf(route, routeMatchField)...), match) != nil {
			return body, false
		}
		described[i] = routeindex.RouteOf(match, len(route)+routeOverhead)
	}
	index := routeindex.New(described)
	if index == nil {
		return body, false
	}
	var out []byte
	for rest := body; len(rest) > 0; {
		number, _, n := protowire.ConsumeField(rest)
		if number != virtualHostRoutesField {
			out = append(out, rest[:n]...)
		}
		rest = rest[n:]
	}
	out = append(out, field(virtualHostMatcherField, marshal(routeMatcher(index, routes)))...)
	if len(out) > maxIndexGrowth*len(body) {
		return body, false
	}
	return out, true
}

// valuesOf returns the values of a field of messages; nil if the encoded message is malformed.
func valuesOf(message []byte, want protowire.Number) (values [][]byte) {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeField(message)
		if n < 0 || (number == want && kind != protowire.BytesType) {
			return nil
		}
		if number == want {
			_, _, tag := protowire.ConsumeTag(message)
			value, _ := protowire.ConsumeBytes(message[tag:])
			values = append(values, value)
		}
		message = message[n:]
	}
	return values
}

// routeMatcher chooses a list of encoded routes by :path. wire.PathHeader would need no list for paths with parameters,
// but on draining chains of release 0.1 and on raw listeners it is missing, or is the client's.
func routeMatcher(index *routeindex.Index, routes [][]byte) *xdsmatcherv3.Matcher {
	list := func(positions []int) *xdsmatcherv3.Matcher_OnMatch {
		if len(positions) == 0 {
			return nil
		}
		config := &anypb.Any{TypeUrl: wire.TypePrefix + "envoy.config.route.v3.RouteList"}
		for _, i := range positions {
			config.Value = protowire.AppendBytes(protowire.AppendTag(config.Value, routeListRoutesField, protowire.BytesType), routes[i])
		}
		return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{Action: &xdscorev3.TypedExtensionConfig{Name: "routes", TypedConfig: config}}}
	}
	lists := map[string]*xdsmatcherv3.Matcher_OnMatch{}
	for key, positions := range index.Lists {
		if key != "" {
			lists[key] = list(positions)
		}
	}
	byPath := &xdsmatcherv3.Matcher{
		MatcherType: &xdsmatcherv3.Matcher_MatcherTree_{MatcherTree: &xdsmatcherv3.Matcher_MatcherTree{
			Input:    pathInput(),
			TreeType: &xdsmatcherv3.Matcher_MatcherTree_PrefixMatchMap{PrefixMatchMap: &xdsmatcherv3.Matcher_MatcherTree_MatchMap{Map: lists}},
		}},
		OnNoMatch: list(index.Lists[""]),
	}
	if len(index.Parameters) == 0 {
		return byPath
	}
	return &xdsmatcherv3.Matcher{
		MatcherType: &xdsmatcherv3.Matcher_MatcherList_{MatcherList: &xdsmatcherv3.Matcher_MatcherList{
			Matchers: []*xdsmatcherv3.Matcher_MatcherList_FieldMatcher{{Predicate: pathBeginsWith(index.Parameters), OnMatch: list(index.WithParameters)}},
		}},
		OnNoMatch: &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Matcher{Matcher: byPath}},
	}
}

type matcherPredicate = xdsmatcherv3.Matcher_MatcherList_Predicate

// pathBeginsWith matches paths with one of some beginnings that end in a semicolon. Paths without a semicolon take one comparison.
func pathBeginsWith(beginnings []string) *matcherPredicate {
	var each []*matcherPredicate
	for _, b := range beginnings {
		each = append(each, pathPredicate(&xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Prefix{Prefix: b}}))
	}
	if len(each) == 1 { // a list needs two
		return each[0]
	}
	return &matcherPredicate{MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_AndMatcher{AndMatcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_PredicateList{
		Predicate: []*matcherPredicate{
			pathPredicate(&xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Contains{Contains: ";"}}),
			{MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_OrMatcher{OrMatcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_PredicateList{Predicate: each}}},
		},
	}}}
}

func pathPredicate(m *xdsmatcherv3.StringMatcher) *matcherPredicate {
	return &matcherPredicate{MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{SinglePredicate: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate{
		Input: pathInput(), Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_ValueMatch{ValueMatch: m},
	}}}
}

func pathInput() *xdscorev3.TypedExtensionConfig {
	return &xdscorev3.TypedExtensionConfig{Name: "path", TypedConfig: packed(&matcherv3.HttpRequestHeaderMatchInput{HeaderName: ":path"})}
}
