package plugin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func limitCount() Plugin {
	return Plugin{
		Name: "limit-count",
		Text: `Rate-limits each caller to a number of requests per time window. Excess requests get rejected_code with
rejected_msg, or the body "local_rate_limited".

With policy group or a Redis policy, all data planes share the count, in windows that begin with a caller's
first request; Envoy needs an agent for such [shared limits](../traffic/rate-limits.md).

With policy local each data plane counts separately, in such windows too. Each route has its own counter; on a
service, its routes share one. On a consumer or a consumer group the limit applies to their requests to all
routes, and replaces the routes' own limits; global rules count separately. Responses carry X-RateLimit-Limit,
-Remaining and -Reset.

An Envoy without an agent has only [token buckets](../reference/rate-limits.md#token-buckets).`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: orders
        uris: [/orders/*]
        plugins:
          limit-count: {count: 100, time_window: 60, key: http_x_tenant, rejected_code: 429}`,
		Position:      accessAt(150),
		ChangesStatus: true,
		Inspects:      countedVariables,
		variables:     limitVariables,
		Environment:   redisEnvironment(),
		Phase:         Limiting,
		SideBySide:    true,
		Schemas: Schemas{}.on(`{
			"type": "object",
			"properties": {
				"count": {"type": "integer", "exclusiveMinimum": 0, "maximum": 4294967295, "description": "Maximum number of requests per caller and time window."},
				"time_window": {"type": "integer", "exclusiveMinimum": 0, "maximum": 31536000, "description": "The time window in seconds."},
				"key_type": {"type": "string", "enum": ["var", "var_combination", "constant"], "default": "var",
					"description": "The type of key: a variable, a combination such as \"$remote_addr $http_x_tenant\", or a constant string for a single shared counter."},
				"key": {"type": "string",
					"description": "The key that identifies callers: [a variable](variables.md), such as remote_addr, consumer_name, http_x_tenant or arg_user. The default is remote_addr. On a consumer or consumer group it is consumer_name, except for an anonymous_consumer. A request without a value is counted by its address."},
				`+policyFields+`,
				"window_type": {"type": "string", "default": "fixed", "enum": ["fixed", "sliding", "token_bucket"], "description": "The window type. A sliding window, which needs Redis, also counts part of the previous window. A token bucket, which needs policy local, starts full and refills evenly, and saves Envoy the call to its agent."},
				"show_limit_quota_header": {"type": "boolean", "default": true, "description": "Whether responses carry the X-RateLimit headers. False also removes an upstream's headers with these names, except on a consumer or consumer group."},
				"rejected_msg": {"type": "string", "minLength": 1, "description": "Response message for rejected requests, sent as error_msg in a JSON object. All limits of a route share one message, as do limits of global rules with the same rejected_code."},
				"group": {"type": "string", "minLength": 1, "description": "A counter name. Identical limits with the same name share one counter. Differing limits with one name are refused."},
				"rules": {
					"type": "array", "minItems": 1, "description": "Several limits, instead of count, time_window and key. Each counts every request; a request with none of the key's variables is counted by its address.",
					"items": {"type": "object", "required": ["count", "time_window", "key"], "properties": {
						"count": {"type": "integer", "exclusiveMinimum": 0, "maximum": 4294967295, "description": "Maximum number of requests per caller and time window."},
						"time_window": {"type": "integer", "exclusiveMinimum": 0, "maximum": 31536000, "description": "The time window in seconds."},
						"key": {"type": "string", "minLength": 1, "description": "The key that identifies callers, with variables as in key_type: var_combination."},
						"header_prefix": {"x-unsupported": "responses carry one set of headers, of the lowest limit"}
					}}
				},
				"nodelay": {"x-unsupported": "it is a field of limit-req"},
				"sync_interval": {"type": "number", "default": -1, "description": "With Redis: a data plane counts locally and syncs with Redis at this interval, in seconds. -1 queries Redis for each request."}
			}
		}`, resource.WhereService, resource.WhereRoute, resource.WhereGlobalRule, resource.WhereConsumer, resource.WhereConsumerGroup),
		Check: func(config Config) resource.Problems {
			return append(checkPolicy(config, 503, 429), checkLimitCount(config)...)
		},
		CheckNew: func(config Config) resource.Problems {
			return slices.Concat(checkUnusedRedis(config), checkDollarKey(config))
		},
		// The status of a refusal stands in the filter.
		Filters: append(consumerLimitFilters(), Filter{Name: "limit-count"}, Filter{Name: "limit-count-429"}),
		Shared: slices.Concat(consumerLimits(), limitResources(), []Shared{
			rateLimit(GlobalPrefix + "limit-count"), rateLimit(GlobalPrefix + "limit-count-429"),
		}),
		Compile:  compileLimitCount,
		Identify: compileConsumerLimit,
	}
}

func checkLimitCount(config Config) resource.Problems {
	c := limitCountOf(config)
	if c.Rules == nil {
		problems := c.checkLocalKey(config)
		for _, name := range []string{"count", "time_window"} {
			if config.GetFields()[name] == nil {
				problems = append(problems, problemAt(name, resource.CodeRequired, "is required", "")...)
			}
		}
		return problems
	}
	if c.Count+uint32(c.TimeWindow) > 0 {
		return problemAt("rules", resource.CodeConflict, "cannot be combined with count and time_window", "write one or the other")
	}
	var problems resource.Problems
	for i, rule := range c.all() {
		for _, p := range rule.checkLocalKey(config) {
			p.Path = fmt.Sprintf("rules[%d].%s", i, p.Path)
			problems = append(problems, p)
		}
	}
	return problems
}

type limitCountConfig struct {
	Count        uint32 `json:"count"`
	TimeWindow   int64  `json:"time_window"`
	KeyType      string `json:"key_type"`
	Key          string `json:"key"`
	RejectedCode int    `json:"rejected_code"`
	RejectedText string `json:"rejected_msg"`
	Shown        bool   `json:"show_limit_quota_header"`
	Group        string `json:"group"`
	WindowType   string `json:"window_type"`

	Rules []limitCountConfig `json:"rules"`

	// windowed is set by countInWindows if agents count the limit.
	windowed bool
}

// all lists the limits.
func (c limitCountConfig) all() []limitCountConfig {
	if c.Rules == nil {
		return []limitCountConfig{c}
	}
	for i := range c.Rules {
		c.Rules[i].KeyType, c.Rules[i].RejectedCode = "var_combination", c.RejectedCode
		c.Rules[i].Group, c.Rules[i].RejectedText = c.Group, c.RejectedText
		c.Rules[i].WindowType, c.Rules[i].windowed = c.WindowType, c.windowed
	}
	return c.Rules
}

func limitCountOf(config Config) limitCountConfig {
	cache := cmp.Or(config.cache, &decoded{})
	if cache.limit == nil {
		cache.limit = &limitCountConfig{}
		config.decode(cache.limit)
		if config.GetFields()["key"] == nil {
			cache.limit.Key = defaultKey(config)
		}
	}
	c := *cache.limit
	c.Rules = slices.Clone(c.Rules) // all changes them
	return c
}

func defaultKey(config Config) string {
	if config.ofConsumer() {
		return "consumer_name"
	}
	return "remote_addr"
}

// variables lists those of the key.
func (c limitCountConfig) variables() []string {
	switch c.KeyType {
	case "constant":
		return nil
	case "var":
		if dollarKey.MatchString(c.Key) {
			return []string{"remote_addr"}
		}
		return []string{c.Key}
	}
	return catalog.References(c.Key)
}

// rejected has all limits of the route answer with a text, "" for Envoy's.
func (o *Output) rejected(text string) {
	if text == "" || o.global() { // no metadata belongs to all routes: see limitCountConfig.compile
		return
	}
	const details = "local_rate_limited"
	body := said("error_msg", text)
	if other := o.Metadata.GetFilterMetadata()[wire.RefusalTexts].GetFields()[details]; other != nil && other.GetStringValue() != body {
		o.conflict = problemAt("rejected_msg", resource.CodeConflict, "another limit on the same requests has a different message, and they must share one", "use the same message in both")
	}
	o.say(details, body)
}

func compileLimitCount(out *Output, config Config) {
	config = out.withOwnCounters(config)
	defer out.claimGroup(config)
	shown := limitCountOf(config).Shown
	if out.claim(claim{field: "show_limit_quota_header", subject: "whether responses have the X-RateLimit headers", value: strconv.FormatBool(shown)}) && !shown {
		out.enable("response-rewrite", &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{ResponseMutations: withoutQuota}})
	}
	if isShared(config) {
		compileSharedLimit(out, "limit-count", config)
		return
	}
	out.rejected(limitCountOf(config).RejectedText)
	for i, c := range out.countInWindows(config).all() {
		kind := ""
		if i > 0 {
			kind = strconv.Itoa(i) + "/"
		}
		d := counter(out, c.namePrefix()+kind)
		if c.Group != "" {
			d = namedCounter(c.namePrefix() + "group/" + kind + c.Group)
		}
		if !out.global() {
			d = d.with(whoseLimit(routeLimit), consumerLimit, routeLimit)
		}
		c.compile(out, d, c.bucket())
	}
}

// withOwnCounters removes the group from a limit of a global rule if another owner's rule has it. Both limits would count
// each request there.
func (o *Output) withOwnCounters(config Config) Config {
	group := limitCountOf(config).Group
	if group == "" || o.claim(claim{field: "group", subject: "who counts in this group", name: group, value: o.owner.String()}) {
		return config
	}
	fields := maps.Clone(config.GetFields())
	delete(fields, "group")
	config.Struct, config.cache = &structpb.Struct{Fields: fields}, nil
	return config
}

func (c limitCountConfig) bucket() *typev3.TokenBucket {
	return &typev3.TokenBucket{
		MaxTokens:     c.Count,
		TokensPerFill: wrapperspb.UInt32(c.Count),
		FillInterval:  durationpb.New(time.Duration(c.TimeWindow) * time.Second),
	}
}

// withoutQuota removes the headers that the filter adds for all routes.
var withoutQuota = []*mutationrulesv3.HeaderMutation{
	{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: "x-ratelimit-limit"}},
	{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: "x-ratelimit-remaining"}},
	{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: "x-ratelimit-reset"}},
}

// filter is the one that answers with the limit's status.
func (c limitCountConfig) filter() string {
	if c.RejectedCode == int(typev3.StatusCode_TooManyRequests) {
		return "limit-count-429"
	}
	return "limit-count"
}

// counter begins the descriptors of a limit. kind tells the limits of an object apart.
func counter(out *Output, kind string) descriptor {
	name := kind + out.owner.ID
	if out.owner.Kind == musterv1.Kind_KIND_SERVICE || out.owner.Kind == musterv1.Kind_KIND_PLUGIN_CONFIG {
		name = kind + out.owner.String() // no route's id
	}
	return namedCounter(name)
}

func namedCounter(name string) descriptor {
	return descriptor{}.with(&routev3.RateLimit_Action{
		ActionSpecifier: &routev3.RateLimit_Action_GenericKey_{GenericKey: &routev3.RateLimit_Action_GenericKey{DescriptorValue: name}},
	}, "generic_key", name)
}

// compile adds a limit to the filter that counts it.
func (c limitCountConfig) compile(out *Output, first descriptor, bucket *typev3.TokenBucket) {
	name := out.enableLimit(c)
	limits := &localratelimitv3.LocalRateLimit{}
	for _, d := range first.by(out.keyParts(c)) {
		action := &routev3.RateLimit{Actions: c.unlessWindowed(out.counted(d.actions))}
		if out.global() {
			limits.RateLimits = append(limits.RateLimits, action) // no route carries it
		} else {
			out.RateLimits = append(out.RateLimits, action)
		}
		if !d.again {
			limits.Descriptors = append(limits.Descriptors, d.limit(bucket))
		}
	}
	if out.global() && out.claim(c.textClaim()) {
		limits.ResponseHeadersToAdd = out.textInHeader(c.RejectedText)
	}
	if out.instance > 0 { // the other rule's limit may be in the other filter
		out.enable("response-rewrite", oneQuota())
	}
	part := Part{Plugin: "limit-count", Name: name, Config: packed(limits).Value}
	if c.Group != "" {
		part.Unique, part.Field, part.Alike = first.entries[0].Value, "limit-count.group", true
	}
	out.add(part)
}

// textClaim is the claim of a global rule's limit to the message of its filter.
func (c limitCountConfig) textClaim() claim {
	return claim{field: "rejected_msg", subject: fmt.Sprintf("the message of local limits with the status %d", c.RejectedCode), value: c.RejectedText}
}

// textInHeader returns the header from which a script takes the text of a refusal, none without a text.
func (o *Output) textInHeader(text string) []*corev3.HeaderValueOption {
	if text == "" {
		return nil
	}
	o.need(wire.LimitText)
	return []*corev3.HeaderValueOption{{
		Header:       &corev3.HeaderValue{Key: wire.TextHeader, Value: strings.ReplaceAll(said("error_msg", text), "%", "%%")},
		AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	}}
}

// descriptor is one way of counting: the actions of a request and the entries of the filter
// that they match.
type descriptor struct {
	actions []*routev3.RateLimit_Action
	entries []*ratelimitv3.RateLimitDescriptor_Entry
	// again is set if another way of counting has the same entries.
	again bool
}

func (d descriptor) with(action *routev3.RateLimit_Action, key, value string) descriptor {
	return descriptor{
		append(d.actions[:len(d.actions):len(d.actions)], action),
		append(d.entries[:len(d.entries):len(d.entries)], &ratelimitv3.RateLimitDescriptor_Entry{Key: key, Value: value}),
		d.again,
	}
}

// limit is what has a filter count a descriptor.
func (d descriptor) limit(bucket *typev3.TokenBucket) *ratelimitv3.LocalRateLimitDescriptor {
	return &ratelimitv3.LocalRateLimitDescriptor{Entries: d.entries, TokenBucket: bucket}
}

func (d descriptor) byAddress() descriptor { return d.with(remoteAddress(), "remote_address", "") }

func remoteAddress() *routev3.RateLimit_Action {
	return &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_RemoteAddress_{RemoteAddress: &routev3.RateLimit_Action_RemoteAddress{}}}
}

// maxDynamicDescriptors bounds the callers that one filter counts at a time;
// the ones seen longest ago are forgotten first.
const maxDynamicDescriptors = 65536

func rateLimit(filter string) Shared {
	c := rateLimitOf(filter)
	return Shared{Name: filter, Config: func(bool) proto.Message { return c }}
}

// rateLimitOf is one of the filters, to which objects add descriptors. What no descriptor knows is
// not limited, and its response has no X-RateLimit headers.
func rateLimitOf(filter string) *localratelimitv3.LocalRateLimit {
	all := &corev3.RuntimeFractionalPercent{DefaultValue: &typev3.FractionalPercent{Numerator: 100}}
	c := &localratelimitv3.LocalRateLimit{
		StatPrefix:                      filter,
		FilterEnabled:                   all,
		FilterEnforced:                  all,
		AlwaysConsumeDefaultTokenBucket: wrapperspb.Bool(false),
		EnableXRatelimitHeaders:         ratelimitv3.XRateLimitHeadersRFCVersion_DRAFT_VERSION_03,
		MaxDynamicDescriptors:           wrapperspb.UInt32(maxDynamicDescriptors),
	}
	if !strings.HasSuffix(filter, "-429") {
		c.Status = &typev3.HttpStatus{Code: typev3.StatusCode_ServiceUnavailable}
	}
	return c
}
