package plugin

import (
	"fmt"
	"strconv"
	"time"

	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_proc/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
)

// BodyLimit is the filter that holds requests until their bodies are whole.
const BodyLimit = "client-control"

// StreamedBodyLimit is the filter that has the agent count bodies as they pass.
const StreamedBodyLimit = "body-count"

// BodyLength is the filter that checks the Content-Length which BodyLimit has added. Envoy's buffer filter
// lets a body of any length pass if that has arrived completely while an earlier filter was waiting.
const BodyLength = "body-length"

// TooLargePolicy begins the names of the policies that refuse a body.
const TooLargePolicy = "413:"

func clientControl() Plugin {
	return Plugin{
		Name: BodyLimit,
		Text: `Rejects requests whose body is larger than max_body_size, with 413.

A request with Content-Length is checked by that header, and its body is streamed. A body without it is held in
memory until it is complete, unless streaming is true: set that for large limits and for gRPC streams. WebSocket
messages are not limited. Other plugins run first: a request that one of them also rejects gets that plugin's status.
With request_buffering of proxy-control, all bodies are held.

The limit of a route, a service or a global rule also lets plugins and code
[read bodies](../operate/agent-plugins.md#request-bodies) above 1 MiB.

With streaming, the upstream sees an aborted request when such a body exceeds the limit. Envoy needs
[an agent](../operate/agent-plugins.md) to count these bodies; without one it responds to them with 503.

On a consumer or a consumer group the limit applies to their requests to the routes that do not have the plugin.

In a [global rule](../traffic/global-rules.md#body-limits) it applies beside all of these, so the smallest limit above 0 holds. There
Content-Length is checked before authentication, and routes that stream keep streaming.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      client-control: {max_body_size: 1048576}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position:   accessAt(170),
		Phase:      Limiting,
		SideBySide: true,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"max_body_size": {"type": "integer", "minimum": 0, "maximum": 4294967295, "description": "Maximum body size in bytes; 0 is unlimited."},
				"streaming": {"type": "boolean", "default": false, "description": "Whether bodies without Content-Length are counted as they pass instead of being held in memory. Not on consumers."}
			}
		}`).onConsumers(),
		Check: func(config Config) resource.Problems {
			if isStreaming(config) && config.ofConsumer() {
				return problemAt("streaming", resource.CodeUnsupported, "is not supported on a "+config.where.String(), "use it on a service or a route")
			}
			return nil
		},
		Filters: []Filter{
			{Name: BodyLimit, Single: true, Config: &bufferv3.Buffer{MaxRequestBytes: wrapperspb.UInt32(1)}},
			{Name: BodyLength, Single: true, Config: &rbacv3.RBAC{}},
			{Name: StreamedBodyLimit, Single: true, Config: bodyCounter()},
			ownFilter(ownBodyLimit), ownFilter(ownBodyLength),
		},
		Shared:   []Shared{ownShared(ownBodyLimit, &rbacv3.RBAC{}), ownShared(ownBodyLength, &rbacv3.RBAC{})},
		Identify: compileOwnBodyLimit,
		Compile: func(out *Output, config Config) {
			if out.global() {
				compileGlobalBodyLimit(out, config)
				return
			}
			out.configure(ownBodyLimit, switchedOff())
			out.configure(ownBodyLength, switchedOff())
			switch most := maxBodySize(config); {
			case most == 0, out.buffersRequests(): // proxy-control applies the limit
			case isStreaming(config):
				out.MaxBody = most
				out.callBy(StreamedBodyLimit, BodyLimit, map[string]any{"max_body_size": most}, failClosed)
			default:
				out.holdBodies(most)
			}
		},
	}
}

func maxBodySize(config Config) uint32 {
	return uint32(config.GetFields()["max_body_size"].GetNumberValue())
}

func isStreaming(config Config) bool { return config.GetFields()["streaming"].GetBoolValue() }

// holdBodies enables the buffer filter, and refuses bodies of more than limit bytes.
func (o *Output) holdBodies(limit uint32) {
	o.MaxBody = limit
	o.configure(BodyLimit, bufferOf(limit))
	o.configure(BodyLength, longerThan(limit))
}

func bufferOf(limit uint32) *bufferv3.BufferPerRoute {
	return &bufferv3.BufferPerRoute{Override: &bufferv3.BufferPerRoute_Buffer{Buffer: &bufferv3.Buffer{MaxRequestBytes: wrapperspb.UInt32(limit)}}}
}

// longerThan refuses requests with a larger Content-Length.
func longerThan(most uint32) *rbacv3.RBACPerRoute { return lengthPolicy(BodyLimit, most) }

// lengthPolicy is longerThan with a name for the policy.
func lengthPolicy(name string, most uint32) *rbacv3.RBACPerRoute {
	const length = "content-length"
	return denyRoute(TooLargePolicy+name, anyClient(both(except(headerMissing(length)), except(headerIs(length, regexMatcher(AtMost(most)))))))
}

// bodyCounter sends the agent nothing but the parts of a request's body, so requests without one make no call.
func bodyCounter() *extprocv3.ExternalProcessor {
	p := processor()
	p.ProcessingMode.RequestHeaderMode, p.ProcessingMode.RequestBodyMode = extprocv3.ProcessingMode_SKIP, extprocv3.ProcessingMode_STREAMED
	p.MessageTimeout = durationpb.New(30 * time.Second) // a part may wait behind many others
	return p
}

// AtMost returns a regular expression for the decimal numbers up to n, with any leading zeros.
func AtMost(n uint32) string {
	digits := strconv.FormatUint(uint64(n), 10)
	rest := ""
	for i := len(digits) - 1; i >= 0; i-- {
		rest = digits[i:i+1] + rest
		if digits[i] > '0' {
			rest = fmt.Sprintf(`(?:[0-%c]\d{%d}|%s)`, digits[i]-1, len(digits)-1-i, rest)
		}
	}
	return fmt.Sprintf(`0*(?:\d{0,%d}|%s)`, len(digits)-1, rest)
}
