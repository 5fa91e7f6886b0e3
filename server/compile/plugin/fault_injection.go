package plugin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	faultcommonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/fault/v3"
	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func faultInjection() Plugin {
	const (
		percentage = `{"type": "integer", "default": 100, "minimum": 0, "maximum": 100, "description": "Percentage of requests, chosen at random."}`
		vars       = `{"type": "array", "minItems": 1, "maxItems": 20, "items": {"type": "array", "items": {}}, "description": "Applies only to requests that match one of these expressions, each a list of conditions as in a route's vars."}`
	)
	return Plugin{
		Name: "fault-injection",
		Text: `Delays or aborts requests, to test how clients tolerate faults.

A request is first delayed, then aborted. CORS preflight requests are exempt. The plugin runs before
authentication and restrictions, so it also affects callers without credentials. With _meta.filter, both the
filter and one of vars must match. A route with abort needs no upstream; without one, the requests that are not
aborted get 503.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: orders
        uris: [/orders/*]
        plugins:
          fault-injection:
            delay: {duration: 0.5}
            abort: {http_status: 503, body: try later, percentage: 10}`,
		Position:      rewriteAt(50),
		ChangesStatus: true,
		Inspects:      beforeRewrites,
		Phase:         Early,
		variables: func(c Config) []use {
			return slices.DeleteFunc(variablesIn(catalog.InRequestHeaders, "abort")(c), func(u use) bool { return !strings.HasPrefix(u.path, "abort.headers") })
		},
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"abort": {"type": "object", "required": ["http_status"], "description": "Aborts requests with a fixed response.", "properties": {
					"http_status": {"type": "integer", "minimum": 200, "maximum": 599, "description": "The status code."},
					"body": {"type": "string", "description": "The response body, sent literally."},
					"headers": {"type": "object", "additionalProperties": {}, "description": "Response headers by name. Values may contain the variables of proxy-rewrite."},
					"percentage": `+percentage+`,
					"vars": `+vars+`
				}},
				"delay": {"type": "object", "required": ["duration"], "description": "Delays requests.", "properties": {
					"duration": {"type": "number", "minimum": 0, "maximum": 86400, "description": "The delay in seconds."},
					"percentage": `+percentage+`,
					"vars": `+vars+`
				}}
			}
		}`).on(`{"x-unsupported": "use it on a service, for all its routes"}`, resource.WhereGlobalRule),
		Parts:   []string{"abort", "delay"},
		Check:   checkFault,
		Filters: []Filter{{Name: "fault-injection", Single: true, Config: &faultv3.HTTPFault{}}},
		Compile: compileFault,
	}
}

func checkFault(config Config) resource.Problems {
	if len(config.GetFields()) == 0 {
		return problemAt("", resource.CodeRequired, "needs abort or delay", "")
	}
	if body := config.GetFields()["abort"].GetStructValue().GetFields()["body"].GetStringValue(); strings.Contains(body, "$") {
		return problemAt("abort.body", resource.CodeUnsupported, "a $ begins a variable in API7, but muster sends the body literally", "remove it")
	}
	_, problems := abortHeaders(config)
	return problems
}

// abortHeaders returns the formats of abort.headers, by their names in lower case.
func abortHeaders(config Config) (formats map[string]string, problems resource.Problems) {
	given := config.GetFields()["abort"].GetStructValue().GetFields()["headers"].GetStructValue().GetFields()
	formats = map[string]string{}
	for _, name := range sortedKeys(given) {
		value, why := headerValue(given[name], catalog.InRequestHeaders)
		if why = cmp.Or(badHeader(name), why, resource.HeaderFault(value)); why != "" {
			problems = append(problems, problemAt(below("abort.headers", name), resource.CodeUnsupported, why, variablesHint(catalog.InRequestHeaders))...)
		}
		formats[strings.ToLower(name)] = value
	}
	return formats, problems
}

// setOnAborts sets headers on the responses of the fault filter only. Mutations have no conditions, so each
// value passes through a private header that other responses lack.
func (o *Output) setOnAborts(formats map[string]string) {
	const value, set = wire.PrivateHeaderPrefix + "abort", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD
	changes := []*mutationrulesv3.HeaderMutation{removal(value), addition(value, "%CEL("+wire.AbortedExpression+")%", set)}
	for _, name := range sortedKeys(formats) {
		one := addition(value, o.answerValue(formats[name]), corev3.HeaderValueOption_OVERWRITE_IF_EXISTS)
		one.GetAppend().KeepEmptyValue = true
		changes = append(changes, one, addition(responseName(name), "%RESP("+value+")%", set))
	}
	// Responses pass that filter before response-rewrite.
	o.enable(requestIDFilter, &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{ResponseMutations: append(changes, removal(value))}})
}

func compileFault(out *Output, config Config) {
	type sample struct {
		Percentage *uint32 `json:"percentage"`
	}
	var c struct {
		Abort *struct {
			sample
			Status uint32 `json:"http_status"`
			Body   string `json:"body"`
		} `json:"abort"`
		Delay *struct {
			sample
			Seconds float64 `json:"duration"`
		} `json:"delay"`
	}
	config.decode(&c)
	share := func(s sample) *typev3.FractionalPercent {
		if s.Percentage == nil {
			return &typev3.FractionalPercent{Numerator: 100}
		}
		return &typev3.FractionalPercent{Numerator: *s.Percentage}
	}
	fault := &faultv3.HTTPFault{DisableDownstreamClusterStats: true}
	if c.Abort != nil {
		fault.Abort = &faultv3.FaultAbort{ErrorType: &faultv3.FaultAbort_HttpStatus{HttpStatus: c.Abort.Status}, Percentage: share(c.Abort.sample)}
		out.say("fault_filter_abort", c.Abort.Body)
		out.Aborts = true
		if formats, _ := abortHeaders(config); len(formats) > 0 {
			out.setOnAborts(formats)
		}
	}
	if c.Delay != nil {
		fault.Delay = fixedDelay(c.Delay.Seconds, share(c.Delay.sample))
	}
	out.configure("fault-injection", fault)
}

// fixedDelay holds back a share of the requests. It is nil below a millisecond, which is what Envoy
// counts in.
func fixedDelay(seconds float64, share *typev3.FractionalPercent) *faultcommonv3.FaultDelay {
	d := time.Duration(seconds * float64(time.Second))
	if d < time.Millisecond {
		return nil
	}
	return &faultcommonv3.FaultDelay{FaultDelaySecifier: &faultcommonv3.FaultDelay_FixedDelay{FixedDelay: durationpb.New(d)}, Percentage: share}
}
