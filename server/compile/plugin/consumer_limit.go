package plugin

import (
	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_proc/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	metadatav3 "github.com/envoyproxy/go-control-plane/envoy/type/metadata/v3"
	"google.golang.org/protobuf/proto"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"

	"github.com/musterhq/muster/wire"
)

// A limit of a consumer or consumer group holds on every route, in place of the route's own. The
// filter consumer-limits finds by the consumer's name whose limit counts the request, and notes it in
// the request's metadata: RBAC's shadow rules refuse nothing. Two filters of their own then count
// such requests, and the descriptors of routes pass them over.
const (
	consumerLimitsFilter = "consumer-limits"
	consumerLimitPrefix  = "consumer-" // of the filters that count
	// consumerLimit is the descriptors' entry that holds whose limit it is, routeLimit its value
	// where the route's holds.
	consumerLimit = "consumer-limit"
	routeLimit    = "-"
)

// consumerLimitFilters act on all routes while a consumer has a limit.
func consumerLimitFilters() []Filter {
	on := switchedOn()
	return []Filter{
		{Name: consumerLimitsFilter, Common: on},
		{Name: consumerLimitPrefix + "limit-count", Common: on},
		{Name: consumerLimitPrefix + "limit-count-429", Common: on},
	}
}

func consumerLimits() []Shared {
	// Envoy refuses an empty map. No username is a blank.
	whose := limitOf(" ", routeLimit)
	whose.ShadowRulesStatPrefix = consumerLimit + "_"
	whose.ShadowMatcher.GetMatcherTree().Input = headerInput(ConsumerHeader)
	all := []Shared{{Name: consumerLimitsFilter, Config: func(bool) proto.Message { return whose }}}
	for _, name := range []string{"limit-count", "limit-count-429"} {
		limits := rateLimitOf(consumerLimitPrefix + name)
		for _, by := range [][]*routev3.RateLimit_Action{nil, {remoteAddress()}, {requestHeader(ConsumerHeader)}} {
			limits.RateLimits = append(limits.RateLimits, &routev3.RateLimit{Actions: append([]*routev3.RateLimit_Action{whoseLimit("")}, by...)})
		}
		all = append(all, Shared{Name: limits.StatPrefix, Config: func(bool) proto.Message { return limits }})
	}
	return all
}

// limitOf notes the owner of a consumer's limit.
func limitOf(username, owner string) *rbacv3.RBAC {
	note := &xdscorev3.TypedExtensionConfig{Name: "a", TypedConfig: packed(&rbacconfigv3.Action{Name: owner, Action: rbacconfigv3.RBAC_DENY})}
	return &rbacv3.RBAC{ShadowMatcher: &matcherv3.Matcher{MatcherType: &matcherv3.Matcher_MatcherTree_{MatcherTree: &matcherv3.Matcher_MatcherTree{
		TreeType: &matcherv3.Matcher_MatcherTree_ExactMatchMap{ExactMatchMap: &matcherv3.Matcher_MatcherTree_MatchMap{
			Map: map[string]*matcherv3.Matcher_OnMatch{username: {OnMatch: &matcherv3.Matcher_OnMatch_Action{Action: note}}},
		}},
	}}}}
}

// whoseLimit is the action for the owner of the limit. Without one it gives the value otherwise, or
// no descriptor if that is empty.
func whoseLimit(otherwise string) *routev3.RateLimit_Action {
	return &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_Metadata{Metadata: &routev3.RateLimit_Action_MetaData{
		DescriptorKey: consumerLimit, DefaultValue: otherwise,
		MetadataKey: &metadatav3.MetadataKey{Key: "envoy.filters.http.rbac", Path: []*metadatav3.MetadataKey_PathSegment{{
			Segment: &metadatav3.MetadataKey_PathSegment_Key{Key: consumerLimit + "_shadow_effective_policy_id"},
		}}},
	}}}
}

// anyConsumer is the id of consumerLimitStep. No username has a slash.
const anyConsumer = "of/request"

// consumerLimitStep is a step of all requests while a consumer has a shared limit. It fails open: otherwise
// one consumer's limit would close every route of an Envoy without an agent.
func consumerLimitStep() proto.Message {
	return &extprocv3.ExtProcPerRoute{Override: &extprocv3.ExtProcPerRoute_Overrides{Overrides: &extprocv3.ExtProcOverrides{
		GrpcInitialMetadata: []*corev3.HeaderValue{{Key: wire.GlobalStep + wire.ConsumerLimit, Value: anyConsumer}},
	}}}
}

func compileConsumerLimit(out *Output, username string, config Config) {
	c := limitCountOf(config)
	owner := out.owner.String()
	if username != "" {
		out.join(Part{Plugin: "limit-count", Name: consumerLimitsFilter, Config: packed(limitOf(username, owner)).Value})
		out.join(Delivered(wire.ConsumerLimit, username, owner)) // shared limits of routes pass the consumer over
	}
	if isShared(config) {
		out.deliver("limit-count", owner, sharedLimit(out, config))
		out.deliver(wire.ConsumerLimit, anyConsumer, "")
		out.need(wire.ExtensionFilter)
		return
	}
	parts, _ := c.parts()
	d := descriptor{}.with(whoseLimit(""), consumerLimit, owner)
	for _, part := range parts {
		if part == "" {
			d = d.byAddress()
		} else {
			d = d.with(requestHeader(part), part, "")
		}
	}
	out.share("limit-count", consumerLimitPrefix+c.filter(), &localratelimitv3.LocalRateLimit{
		Descriptors: []*ratelimitv3.LocalRateLimitDescriptor{d.limit(c.bucket())},
	})
}
