package plugin

import (
	"fmt"
	"regexp"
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
	"google.golang.org/protobuf/types/known/wrapperspb"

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
first request; Envoy needs an agent for such [shared limits](limits.md).

With policy local each data plane counts separately. Each route also has its own counter; on a service, its
routes share one. On a consumer or a consumer group the limit applies to their requests to all routes, and
replaces the routes' own limits; global rules count separately. The counter is a token bucket that starts full
and refills evenly, by count per time_window; API7's resets at the end of a window. Responses carry
X-RateLimit-Limit, -Remaining and -Reset.

Envoy keeps separate counters for plaintext, for the hosts of each certificate and for connections from
trusted proxies, and resets them when any limit of the group changes. The embedded gateway uses one counter
for all of these, and keeps the counters of unchanged limits.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: orders
        uris: [/orders/*]
        plugins:
          limit-count: {count: 100, time_window: 60, key: http_x_tenant, rejected_code: 429}`,
		Phase: Limiting,
		Schemas: Schemas{}.on(`{
			"type": "object",
			"properties": {
				"count": {"type": "integer", "exclusiveMinimum": 0, "maximum": 4294967295, "description": "Maximum number of requests per caller and time window."},
				"time_window": {"type": "integer", "exclusiveMinimum": 0, "maximum": 31536000, "description": "The time window in seconds."},
				"key_type": {"type": "string", "enum": ["var", "var_combination", "constant"], "default": "var",
					"description": "The type of key: a variable, a combination such as \"$remote_addr $http_x_tenant\", or a constant string for a single shared counter."},
				"key": {"type": "string", "default": "remote_addr",
					"description": "The key that identifies callers: remote_addr, consumer_name, http_<header>, host, request_method or request_uri. A request without the header is counted by its address."},
				`+policyFields+`,
				"window_type": {"type": "string", "default": "fixed", "enum": ["fixed", "sliding"], "description": "The window type. A sliding window, which needs Redis, also counts part of the previous window."},
				"show_limit_quota_header": {"type": "boolean", "default": true, "description": "Whether responses carry the X-RateLimit headers. False also removes an upstream's headers with these names, except on a consumer or consumer group."},
				"rejected_msg": {"type": "string", "minLength": 1, "description": "Response message for rejected requests, sent as error_msg in a JSON object. All limits of a route share one message, as do limits of global rules with the same rejected_code."},
				"group": {"type": "string", "minLength": 1, "description": "A counter name. Identical limits with the same name share one counter. With policy local, differing limits are refused; with other policies they are accepted, and may count separately."},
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
		CheckNew: checkUnusedRedis,
		// The status of a refusal stands in the filter.
		Filters: append(consumerLimitFilters(), Filter{Name: "limit-count"}, Filter{Name: "limit-count-429"}),
		Shared: append(consumerLimits(),
			rateLimit("limit-count"), rateLimit("limit-count-429"),
			rateLimit(GlobalPrefix+"limit-count"), rateLimit(GlobalPrefix+"limit-count-429"),
		),
		Compile:  compileLimitCount,
		Identify: compileConsumerLimit,
	}
}

func checkLimitCount(config Config) resource.Problems {
	if problems := checkRejectedText(config); problems != nil {
		return problems
	}
	c := limitCountOf(config)
	ofConsumer := !isShared(config) && (config.where == resource.WhereConsumer || config.where == resource.WhereConsumerGroup)
	if ofConsumer && c.KeyType != "constant" && c.Key != "remote_addr" && c.Key != "consumer_name" {
		return problemAt("key", resource.CodeUnsupported, "the requests of a "+config.where.String()+" are counted together, by address or by name", "write remote_addr or consumer_name, or key_type: constant")
	}
	if ofConsumer && !c.Shown {
		return problemAt("show_limit_quota_header", resource.CodeUnsupported, "is not supported on a "+config.where.String(), "set it on the routes")
	}
	for _, name := range []string{"group", "rules"} {
		if ofConsumer && config.GetFields()[name] != nil {
			return problemAt(name, resource.CodeUnsupported, "a "+config.where.String()+" can have only one limit", "write count and time_window only")
		}
	}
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

// checkRejectedText refuses a text where nothing tells whose limit refuses.
func checkRejectedText(config Config) resource.Problems {
	if config.GetFields()["rejected_msg"] == nil || isShared(config) || config.where != resource.WhereConsumer && config.where != resource.WhereConsumerGroup {
		return nil
	}
	return problemAt("rejected_msg", resource.CodeUnsupported, "the limits of all consumers share one filter, which has a single message", "remove it")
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

	Rules []limitCountConfig `json:"rules"`
}

// all lists the limits.
func (c limitCountConfig) all() []limitCountConfig {
	if c.Rules == nil {
		return []limitCountConfig{c}
	}
	for i := range c.Rules {
		c.Rules[i].KeyType, c.Rules[i].RejectedCode = "var_combination", c.RejectedCode
		c.Rules[i].Group, c.Rules[i].RejectedText = c.Group, c.RejectedText
	}
	return c.Rules
}

func limitCountOf(config Config) (c limitCountConfig) {
	config.decode(&c)
	return c
}

var combinedVariable = regexp.MustCompile(`\$(\w+|\{\w+\})`)

// variables lists those of the key.
func (c limitCountConfig) variables() (names []string) {
	switch c.KeyType {
	case "constant":
		return nil
	case "var":
		return []string{c.Key}
	}
	for _, v := range combinedVariable.FindAllString(c.Key, -1) {
		names = append(names, strings.Trim(v, "${}"))
	}
	return names
}

// checkLocalKey checks the key of a limit that Envoy counts.
func (c limitCountConfig) checkLocalKey(config Config) (problems resource.Problems) {
	if !isShared(config) {
		_, problems = c.parts()
	}
	return problems
}

// parts are what a request is counted by: headers, and "" for its address.
func (c limitCountConfig) parts() ([]string, resource.Problems) {
	if c.KeyType == "constant" {
		return nil, nil
	}
	var parts []string
	headers := 0
	for _, v := range c.variables() {
		part, ok := limitPart(v)
		if !ok {
			return nil, problemAt("key", resource.CodeUnsupported, fmt.Sprintf("Envoy cannot count by the variable %q", v), limitHint)
		}
		if part != "" {
			headers++
		}
		parts = append(parts, part)
	}
	switch {
	case len(parts) == 0:
		return nil, problemAt("key", resource.CodeInvalid, "the combination names no variable", "for example \"$remote_addr $http_x_tenant\"")
	case headers > 2:
		return nil, problemAt("key", resource.CodeUnsupported, "more than two headers cannot be combined", "")
	}
	return parts, nil
}

const limitHint = "supported variables are remote_addr, consumer_name, http_<header>, host, request_method and request_uri"

// limitPart is the header that holds a variable, "" for the client's address.
func limitPart(variable string) (string, bool) {
	switch variable {
	case "remote_addr":
		return "", true
	case "consumer_name":
		return ConsumerHeader, true
	case "host", "http_host":
		return wire.HostHeader, true // a port of the client's choice is no other host
	case "request_method":
		return ":method", true
	case "request_uri":
		return ":path", true
	}
	name, found := strings.CutPrefix(variable, "http_")
	return strings.ReplaceAll(strings.ToLower(name), "_", "-"), found && name != ""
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
	if !limitCountOf(config).Shown {
		out.enable("response-rewrite", &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{ResponseMutations: withoutQuota}})
	}
	if isShared(config) {
		compileSharedLimit(out, "limit-count", config)
		return
	}
	out.rejected(limitCountOf(config).RejectedText)
	for i, c := range limitCountOf(config).all() {
		kind := ""
		if i > 0 {
			kind = strconv.Itoa(i) + "/"
		}
		d := counter(out, kind)
		if c.Group != "" {
			d = namedCounter("group/" + kind + c.Group)
		}
		if !out.global() {
			d = d.with(whoseLimit(routeLimit), consumerLimit, routeLimit)
		}
		c.compile(out, d, c.bucket())
	}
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

// compile adds a limit to the filters, which count all limits.
func (c limitCountConfig) compile(out *Output, first descriptor, bucket *typev3.TokenBucket) {
	parts, _ := c.parts()
	name := c.filter()
	out.enable(name, nil)
	limits := &localratelimitv3.LocalRateLimit{}
	for _, d := range first.by(parts) {
		action := &routev3.RateLimit{Actions: out.counted(d.actions)}
		if out.global() {
			limits.RateLimits = append(limits.RateLimits, action) // no route carries it
		} else {
			out.RateLimits = append(out.RateLimits, action)
		}
		limits.Descriptors = append(limits.Descriptors, d.limit(bucket))
	}
	if out.global() && c.RejectedText != "" {
		out.need(wire.LimitText)
		limits.ResponseHeadersToAdd = []*corev3.HeaderValueOption{{
			Header:       &corev3.HeaderValue{Key: wire.TextHeader, Value: strings.ReplaceAll(said("error_msg", c.RejectedText), "%", "%%")},
			AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
		}}
	}
	part := Part{Plugin: "limit-count", Name: out.filter(name), Config: packed(limits).Value}
	if c.Group != "" {
		part.Unique, part.Field, part.Alike = first.entries[0].Value, "limit-count.group", true
	}
	out.add(part)
}

// descriptor is one way of counting: the actions of a request and the entries of the filter
// that they match.
type descriptor struct {
	actions []*routev3.RateLimit_Action
	entries []*ratelimitv3.RateLimitDescriptor_Entry
}

func (d descriptor) with(action *routev3.RateLimit_Action, key, value string) descriptor {
	return descriptor{
		append(d.actions[:len(d.actions):len(d.actions)], action),
		append(d.entries[:len(d.entries):len(d.entries)], &ratelimitv3.RateLimitDescriptor_Entry{Key: key, Value: value}),
	}
}

// limit is what has a filter count a descriptor.
func (d descriptor) limit(bucket *typev3.TokenBucket) *ratelimitv3.LocalRateLimitDescriptor {
	return &ratelimitv3.LocalRateLimitDescriptor{Entries: d.entries, TokenBucket: bucket}
}

// by lists the ways of counting of one limit by parts. A missing header would leave a request
// uncounted, so that each header doubles the ways: with it, and without it by address.
func (d descriptor) by(parts []string) []descriptor {
	ways := []descriptor{d}
	for _, part := range parts {
		var next []descriptor
		for _, d := range ways {
			if part == "" {
				next = append(next, d.byAddress())
				continue
			}
			next = append(next, d.with(requestHeader(part), part, ""))
			if !strings.HasPrefix(part, ":") {
				next = append(next, d.with(noHeader(part), "no-"+part, "1"))
			}
		}
		ways = next
	}
	for i, way := range ways {
		// A key that came out empty is API7's reason to count by address.
		if counted := way.entries[len(d.entries):]; len(counted) > 0 && onlyMissing(counted) {
			ways[i] = way.byAddress()
		}
	}
	return ways
}

func (d descriptor) byAddress() descriptor { return d.with(remoteAddress(), "remote_address", "") }

func onlyMissing(entries []*ratelimitv3.RateLimitDescriptor_Entry) bool {
	for _, e := range entries {
		if !strings.HasPrefix(e.Key, "no-") {
			return false
		}
	}
	return true
}

func remoteAddress() *routev3.RateLimit_Action {
	return &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_RemoteAddress_{RemoteAddress: &routev3.RateLimit_Action_RemoteAddress{}}}
}

func requestHeader(name string) *routev3.RateLimit_Action {
	return &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_RequestHeaders_{
		RequestHeaders: &routev3.RateLimit_Action_RequestHeaders{HeaderName: name, DescriptorKey: name},
	}}
}

func noHeader(name string) *routev3.RateLimit_Action {
	return &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_HeaderValueMatch_{
		HeaderValueMatch: &routev3.RateLimit_Action_HeaderValueMatch{
			DescriptorKey:   "no-" + name,
			DescriptorValue: "1",
			ExpectMatch:     wrapperspb.Bool(false),
			Headers: []*routev3.HeaderMatcher{{
				Name:                 name,
				HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true},
			}},
		},
	}}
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
