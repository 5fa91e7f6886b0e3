package plugin

import (
	"maps"
	"net/url"
	"slices"
	"strconv"

	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_proc/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	envoymatcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	metadatav3 "github.com/envoyproxy/go-control-plane/envoy/type/metadata/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// A limit of a consumer or consumer group holds on every route, in place of the route's own. The
// filter consumer-limits finds by the consumer's name whose limit counts the request, and notes it in
// the request's metadata: RBAC's shadow rules refuse nothing. Two filters of their own then count
// such requests, and the descriptors of routes pass them over. That takes some 100 bytes for a consumer.
// Limits that these two cannot express, and limit-req, get a filter to themselves: see ownLimit.
const (
	consumerLimitsFilter = "consumer-limits"
	consumerLimitPrefix  = "consumer-" // of the filters that count
	// consumerLimit is the descriptors' entry that holds whose limit it is, routeLimit its value
	// where the route's holds.
	consumerLimit = "consumer-limit"
	routeLimit    = "-"
	// closedLimit is the entry's value in place of the owner of a shared limit that fails closed.
	closedLimit = "closed"
	// The namespace and key of the metadata that holds the entry's value.
	ownerNamespace, ownerKey = "envoy.filters.http.rbac", consumerLimit + "_shadow_effective_policy_id"
)

// consumerLimitFilters act on all routes while a consumer has a limit.
func consumerLimitFilters() []Filter {
	on := switchedOn()
	return []Filter{
		{Name: consumerLimitsFilter, Common: on},
		{Name: consumerLimitPrefix + "limit-count", Common: on},
		{Name: consumerLimitPrefix + "limit-count-429", Common: on},
		ownFilter(ownLimitCount), ownFilter(ownLimitReq),
	}
}

func consumerLimits() []Shared {
	// Envoy refuses an empty map. No username is a blank.
	whose := limitOf(" ", routeLimit)
	whose.ShadowRulesStatPrefix = consumerLimit + "_"
	whose.ShadowMatcher.GetMatcherTree().Input = headerInput(ConsumerHeader)
	all := []Shared{{Name: consumerLimitsFilter, Config: func(bool) proto.Message { return whose }}}
	all = append(all, ownShared(ownLimitCount, &rbacv3.RBAC{}), ownShared(ownLimitReq, &rbacv3.RBAC{}))
	for _, name := range []string{"limit-count", "limit-count-429"} {
		limits := rateLimitOf(consumerLimitPrefix + name)
		for _, by := range [][]*routev3.RateLimit_Action{nil, {notedAddress()}, {requestHeader(ConsumerHeader)}} {
			actions := append([]*routev3.RateLimit_Action{whoseLimit("")}, by...)
			limits.RateLimits = append(limits.RateLimits, &routev3.RateLimit{Actions: limitCountConfig{windowed: true}.unlessWindowed(actions)})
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
		MetadataKey: &metadatav3.MetadataKey{Key: ownerNamespace, Path: []*metadatav3.MetadataKey_PathSegment{{
			Segment: &metadatav3.MetadataKey_PathSegment_Key{Key: ownerKey},
		}}},
	}}}
}

// anyConsumer is the id of consumerLimitStep. No username has a slash.
const anyConsumer = "of/request"

// consumerLimitStep is a step of all requests while a consumer has a shared limit. It fails open: otherwise
// one consumer's limit would close every route of an Envoy without an agent. See refuseUncounted. place is
// wire.GlobalStep or wire.RouteStep.
func consumerLimitStep(place string) proto.Message {
	return &extprocv3.ExtProcPerRoute{Override: &extprocv3.ExtProcPerRoute_Overrides{Overrides: &extprocv3.ExtProcOverrides{
		GrpcInitialMetadata: []*corev3.HeaderValue{{Key: place + wire.ConsumerLimit, Value: anyConsumer}},
	}}}
}

func compileConsumerLimit(out *Output, username string, config Config) {
	owner := out.owner.String()
	defer out.claimGroup(config)
	note := owner
	if failsClosed(config) {
		// One policy serves all these consumers: a header for each would triple their size.
		note = closedLimit
		ofConsumer := noted(ownerNamespace, ownerKey, &envoymatcherv3.StringMatcher{MatchPattern: &envoymatcherv3.StringMatcher_Exact{Exact: closedLimit}})
		refusal := choosing(&matcherv3.Matcher{OnNoMatch: refuseUncounted(both(ofConsumer, headerMissing(wire.CountedHeader)))})
		out.add(Part{Plugin: "limit-count", Name: ownLimitCount, Unique: closedLimit, Config: packed(refusal).Value})
	}
	if username != "" {
		out.join(Part{Plugin: "limit-count", Name: consumerLimitsFilter, Config: packed(limitOf(username, note)).Value})
		out.join(Delivered(wire.ConsumerLimit, username, owner)) // shared limits of routes pass the consumer over
	}
	if isShared(config) {
		out.deliverOwnLimit(config)
		return
	}
	c := out.countInWindows(config)
	if field := c.beyondCommonFilters(); field != "" {
		out.ownLimit(ownLimitCount, field, c, func(rule limitCountConfig) *typev3.TokenBucket { return rule.bucket() })
		return
	}
	d := descriptor{}.with(whoseLimit(""), consumerLimit, owner)
	for _, name := range c.variables() {
		if name == "remote_addr" {
			d = d.byAddress()
		} else {
			d = d.with(requestHeader(ConsumerHeader), ConsumerHeader, "")
		}
	}
	out.share("limit-count", consumerLimitPrefix+c.filter(), &localratelimitv3.LocalRateLimit{
		Descriptors: []*ratelimitv3.LocalRateLimitDescriptor{d.limit(c.bucket())},
	})
}

// CountsByConsumer reports whether the plugin of a consumer or consumer group is a limit-count that has the default key.
func (c Configured) CountsByConsumer() bool {
	fields := c.Config.GetFields()
	return c.Name == "limit-count" && !c.Disabled() && fields["key"] == nil && fields["rules"] == nil && fields["key_type"].GetStringValue() != "constant"
}

// ByAddress returns such a limit as the own limit of an anonymous consumer, whose callers have nothing else to tell them apart.
func (c Configured) ByAddress(consumer resource.Key) Configured {
	fields := map[string]*structpb.Value{"key": structpb.NewStringValue("remote_addr")}
	maps.Copy(fields, c.Config.GetFields())
	if group := fields["group"].GetStringValue(); group != "" { // the other limits with that name count by consumer
		fields["group"] = structpb.NewStringValue(group + "/anonymous")
	}
	c.Config, c.Origin = &structpb.Struct{Fields: fields}, consumer
	return c
}

// compileConsumerLimitReq is limit-req on a consumer or consumer group. The header of ownLimitReq also tells
// the limits of routes to pass the consumer over.
func compileConsumerLimitReq(out *Output, _ string, config Config) {
	if !isShared(config) {
		out.ownLimit(ownLimitReq, "", limitCountOf(config), func(limitCountConfig) *typev3.TokenBucket { return requestBucket(config) })
		return
	}
	out.selectOwn(ownLimitReq, out.owner.String())
	out.need(ownLimitReq) // for the removal of the header
	if failsClosed(config) {
		out.add(ownPart("limit-count", ownLimitReq, out.owner.String(), refuseUncounted(headerMissing(wire.CountedHeader))))
	}
	out.deliverOwnLimit(config)
}

// failsClosed reports whether the limit of a consumer or consumer group refuses requests while Envoy reaches no agent.
func failsClosed(config Config) bool {
	return isShared(config) && !config.GetFields()["allow_degradation"].GetBoolValue()
}

// UncountedPolicy is the name of the policy that refuses a consumer whose shared limit no agent has applied.
const UncountedPolicy = "503:uncounted"

// refuseUncounted returns a filter for a composite that follows the call of consumerLimitStep.
func refuseUncounted(when *rbacconfigv3.Permission) *matcherv3.Matcher_OnMatch {
	return inPlace(packed(denyRoute(UncountedPolicy, anyClient(when)).GetRbac()))
}

// deliverOwnLimit has package extension apply a shared limit of a consumer or consumer group.
func (o *Output) deliverOwnLimit(config Config) {
	o.deliver(o.plugin, o.owner.String(), sharedLimit(o, config))
	o.deliver(wire.ConsumerLimit, anyConsumer, wire.CountedHeader)
	o.need(wire.AccessFilter)
}

// beyondCommonFilters returns a field that the filters of consumerLimits cannot honour, or "".
func (c limitCountConfig) beyondCommonFilters() string {
	switch {
	case c.Rules != nil:
		return "rules"
	case c.KeyType != "constant" && c.Key != "remote_addr" && c.Key != "consumer_name":
		return "key"
	case c.RejectedCode != 503 && c.RejectedCode != 429:
		return "rejected_code"
	case c.RejectedText != "":
		return "rejected_msg"
	case !c.Shown:
		return "show_limit_quota_header"
	case c.Group != "":
		return "group"
	case c.WindowType == tokenBucket:
		return "window_type"
	}
	return ""
}

// ownLimit gives a local limit of a consumer or consumer group a filter to itself, in a composite. field is
// what needs that.
func (o *Output) ownLimit(composite, field string, c limitCountConfig, bucket func(limitCountConfig) *typev3.TokenBucket) {
	limits := rateLimitOf(composite)
	limits.Status = &typev3.HttpStatus{Code: typev3.StatusCode(c.RejectedCode)}
	if !c.Shown {
		limits.EnableXRatelimitHeaders = ratelimitv3.XRateLimitHeadersRFCVersion_OFF
	}
	limits.ResponseHeadersToAdd = o.textInHeader(c.RejectedText)
	var copied []string // the variables that no header holds
	copyOf := func(v catalog.Variable) string {
		if !slices.Contains(copied, v.String()) {
			copied = append(copied, v.String())
		}
		header := ownHeader(composite) + "-" + strconv.Itoa(slices.Index(copied, v.String()))
		o.own.headers = append(o.own.headers, o.keyCopy(header, v)...)
		return header
	}
	for i, rule := range c.all() {
		for _, d := range namedCounter(c.namePrefix() + strconv.Itoa(i)).by(rule.partsOfKey(copyOf)) {
			limits.RateLimits = append(limits.RateLimits, &routev3.RateLimit{Actions: c.unlessWindowed(o.counted(d.actions))})
			if !d.again {
				limits.Descriptors = append(limits.Descriptors, d.limit(bucket(rule)))
			}
		}
	}
	if len(copied) > maxKeyHeaders {
		o.conflict = problemAt(field, resource.CodeUnsupported, "the keys have more than two variables that are not headers", sharedHint)
	}
	name := o.owner.String()
	if c.Group != "" {
		name = "group/" + url.QueryEscape(c.Group)
	}
	o.selectOwn(composite, name)
	o.add(ownPart("limit-count", composite, name, inPlace(packed(limits))))
}

// checkOwnStatus refuses the statuses that Envoy's filter does not know.
func checkOwnStatus(config Config) resource.Problems {
	status := int32(limitCountOf(config).RejectedCode)
	if _, known := typev3.StatusCode_name[status]; known && status >= 400 {
		return nil
	}
	return problemAt("rejected_code", resource.CodeUnsupported, "is not supported: policy local allows only registered status codes from 400 on", sharedHint)
}
