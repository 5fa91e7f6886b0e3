package plugin

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func apiBreaker() Plugin {
	return Plugin{
		Name: "api-breaker",
		Text: `Acts as a circuit breaker: stops sending requests to failing nodes. When no node is left, requests get
break_response_code.

Failures are counted per node and route (in API7, per URI). A node is ejected for two seconds, then longer
each time it fails again, up to max_breaker_sec. The plugin replaces the upstream's passive health checks.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      api-breaker: {break_response_code: 503, unhealthy: {http_statuses: [500, 503], failures: 3}}
    routes:
      - {name: orders, uris: [/orders]}`,
		Position: accessAt(210),
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"break_response_code": {"type": "integer", "x-only": [502, 503], "x-reason": "the listener has responses only for 502 and 503", "description": "Status code for rejected requests."},
				"break_response_body": {"type": "string", "maxLength": 4096, "description": "Response body for rejected requests."},
				"break_response_headers": {"x-unsupported": "Envoy sends its own response headers"},
				"max_breaker_sec": {"type": "integer", "default": 300, "minimum": 3, "maximum": 31536000, "description": "Maximum time for which a node is ejected, in seconds."},
				"unhealthy": {"type": "object", "properties": {
					"http_statuses": {"type": "array", "minItems": 1, "items": {"type": "integer", "minimum": 500, "maximum": 599}, "description": "Status codes that count as failures; 500 by default."},
					"failures": {"type": "integer", "default": 3, "minimum": 1, "maximum": 1000000, "description": "Number of consecutive failures that eject a node."}
				}},
				"healthy": {"type": "object", "description": "Has no effect: a node gets all requests again when its ejection ends.", "properties": {
					"http_statuses": {"type": "array", "minItems": 1, "items": {"type": "integer", "minimum": 200, "maximum": 499}, "description": "Has no effect."},
					"successes": {"type": "integer", "default": 3, "minimum": 1, "description": "Has no effect."}
				}}
			},
			"required": ["break_response_code"]
		}`).on(`{"x-unsupported": "use it on a service, for each of its routes"}`, resource.WhereGlobalRule),
		CheckNew: warnOfBreaker,
		Compile: func(out *Output, config Config) {
			var c struct {
				Status    int    `json:"break_response_code"`
				Body      string `json:"break_response_body"`
				Longest   int64  `json:"max_breaker_sec"`
				Unhealthy struct {
					Statuses []int32 `json:"http_statuses"`
					Failures uint32  `json:"failures"`
				} `json:"unhealthy"`
			}
			c.Unhealthy.Statuses, c.Unhealthy.Failures = []int32{500}, 3
			config.decode(&c)
			if c.Status == 502 {
				out.say(wire.BreakerKey, "")
			}
			if c.Body != "" {
				out.say("no_healthy_upstream", c.Body)
			}
			out.Tuning.Breaker = &Breaker{Statuses: c.Unhealthy.Statuses, Failures: c.Unhealthy.Failures, Longest: time.Duration(c.Longest) * time.Second}
		},
	}
}

// warnOfBreaker reports settings that mean something else in APISIX.
func warnOfBreaker(config Config) resource.Problems {
	var problems resource.Problems
	warn := func(path, message, hint string) {
		problems = append(problems, resource.Problem{Path: path, Code: resource.CodeUnsupported, Message: message, Hint: hint, Warning: true})
	}
	if len(config.GetFields()["healthy"].GetStructValue().GetFields()) > 0 {
		warn("healthy", "has no effect: one response that is not a failure resets a node's count", "remove it")
	}
	for i, v := range config.GetFields()["unhealthy"].GetStructValue().GetFields()["http_statuses"].GetListValue().GetValues() {
		if status := v.GetNumberValue(); status == 502 || status == 504 {
			warn(fmt.Sprintf("unhealthy.http_statuses[%d]", i), "counts only responses of a node; APISIX also counts failed connections and timeouts",
				"add checks.active to the upstream for nodes that do not respond")
		}
	}
	return problems
}
