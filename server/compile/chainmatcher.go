package compile

import (
	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	networkv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// chainMatcher selects a filter chain by its name. Unlike a chain's own match, it can change
// without draining the chain.
type chainMatcher = xdsmatcherv3.Matcher

// proxiesSuffix ends the name of a chain's copy for trusted proxies.
const proxiesSuffix = "/proxies"

// chainChoice is the chain for some server names, or without names for all others.
type chainChoice struct {
	names  []string
	chain  string
	direct bool // it has a connection manager, and so a copy for trusted proxies
}

// byServerName matches the exact name, then the longest wildcard.
func byServerName(choices []chainChoice, proxies []*corev3.CidrRange) *chainMatcher {
	names := &xdsmatcherv3.ServerNameMatcher{}
	var otherwise *xdsmatcherv3.Matcher_OnMatch
	for _, c := range choices {
		chain := toChain(c.chain)
		if c.direct && len(proxies) > 0 {
			chain = bySource(proxies, toChain(c.chain+proxiesSuffix), chain)
		}
		if len(c.names) == 0 {
			otherwise = chain
			continue
		}
		names.DomainMatchers = append(names.DomainMatchers, &xdsmatcherv3.ServerNameMatcher_DomainMatcher{Domains: c.names, OnMatch: chain})
	}
	if len(names.DomainMatchers) == 0 {
		return &chainMatcher{OnNoMatch: otherwise}
	}
	return customMatcher(&networkv3.ServerNameInput{}, names, otherwise)
}

func bySource(ranges []*corev3.CidrRange, inside, outside *xdsmatcherv3.Matcher_OnMatch) *xdsmatcherv3.Matcher_OnMatch {
	in := &xdsmatcherv3.IPMatcher_IPRangeMatcher{OnMatch: inside}
	for _, r := range ranges {
		in.Ranges = append(in.Ranges, &xdscorev3.CidrRange{AddressPrefix: r.GetAddressPrefix(), PrefixLen: r.GetPrefixLen()})
	}
	addresses := &xdsmatcherv3.IPMatcher{RangeMatchers: []*xdsmatcherv3.IPMatcher_IPRangeMatcher{in}}
	return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Matcher{Matcher: customMatcher(&networkv3.SourceIPInput{}, addresses, outside)}}
}

func customMatcher(input, match proto.Message, otherwise *xdsmatcherv3.Matcher_OnMatch) *chainMatcher {
	return &chainMatcher{
		MatcherType: &xdsmatcherv3.Matcher_MatcherTree_{MatcherTree: &xdsmatcherv3.Matcher_MatcherTree{
			Input:    &xdscorev3.TypedExtensionConfig{Name: "input", TypedConfig: packed(input)},
			TreeType: &xdsmatcherv3.Matcher_MatcherTree_CustomMatch{CustomMatch: &xdscorev3.TypedExtensionConfig{Name: "match", TypedConfig: packed(match)}},
		}},
		OnNoMatch: otherwise,
	}
}

func toChain(name string) *xdsmatcherv3.Matcher_OnMatch {
	return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{
		Action: &xdscorev3.TypedExtensionConfig{Name: "c", TypedConfig: shortened(packed(wrapperspb.String(name)))},
	}}
}
