package plugin

import (
	"maps"
	"net/netip"

	"github.com/musterhq/muster/resource"
)

// zipkin runs in package extension. Envoy's own tracer would be one for the whole listener: it would
// exclude opentelemetry, and each change would drain connections.
func zipkin() Plugin {
	return Plugin{
		Name: "zipkin",
		Text: `Sends spans for all or a sample of requests to Zipkin or a collector with a Zipkin-compatible API.

A request continues the trace in its B3 headers, and the upstream gets X-B3 headers. It has the spans
apisix.request and apisix.proxy, without the query, unless authentication or another plugin of the agent
rejects it.

Envoy needs [an agent](../operate/agent-plugins.md) for this plugin; without one requests pass untraced.`,
		Example: `
global_rules:
  zipkin: {endpoint: "http://127.0.0.1:9411/api/v2/spans", sample_ratio: 0.1}`,
		Position:    rewriteAt(20),
		Delivery:    commonDelivery,
		Environment: Environment{Needed: "endpoint", Related: "server_addr ssl_ca"},
		Schemas: onRequests(`{
			"type": "object",
			"required": ["endpoint", "sample_ratio"],
			"properties": {
				"endpoint": {"type": "string", "description": "The URL to which spans are sent."},
				` + trustFields("the collector's") + `,
				"sample_ratio": {"type": "number", "minimum": 0.00001, "maximum": 1, "description": "The fraction of requests to trace, among those whose headers carry no sampling decision."},
				"service_name": {"type": "string", "default": "APISIX", "description": "The gateway's name in spans."},
				"server_addr": {"type": "string", "description": "The gateway's IPv4 address in spans."},
				"span_version": {"type": "integer", "minimum": 1, "maximum": 2, "default": 2, "description": "Has no effect: there are no spans for nginx's phases."}
			}
		}`),
		Check: func(config Config) resource.Problems {
			problems := checkURLs(config, "http://127.0.0.1:9411/api/v2/spans", "endpoint")
			if given := config.GetFields()["server_addr"]; given != nil {
				if addr, _ := netip.ParseAddr(given.GetStringValue()); !addr.Is4() {
					problems = append(problems, problemAt("server_addr", resource.CodeInvalid, "is not an IPv4 address", "for example 192.0.2.1")...)
				}
			}
			return problems
		},
		CheckNew: warnOfSpanVersion,
		Compile: func(out *Output, config Config) {
			fields := config.withDefaults()
			// Spans leave as the entries of an http-logger do.
			maps.Copy(fields, map[string]any{
				"name": "zipkin", "uri": fields["endpoint"], "timeout": 3,
				"batch_max_size": 1000, "inactive_timeout": 1, "buffer_duration": 1, "max_retry_count": 60, "retry_delay": 1,
			})
			out.call("zipkin", fields, failOpen)
		},
	}
}
