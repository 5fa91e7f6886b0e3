package plugin

import (
	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
)

// BodyLimit is the filter that holds requests until their bodies are whole.
const BodyLimit = "client-control"

func clientControl() Plugin {
	return Plugin{
		Name: BodyLimit,
		Text: `Rejects requests whose body is larger than max_body_size, with 413.

Envoy buffers each body in memory, after the other plugins have accepted the request, and then sends it
upstream. Keep the limit small, and use a route without this plugin for gRPC streams. The embedded gateway
buffers only bodies without Content-Length.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      client-control: {max_body_size: 1048576}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Phase: Limiting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"max_body_size": {"type": "integer", "minimum": 0, "maximum": 4294967295, "description": "Maximum body size in bytes; 0 is unlimited."}
			}
		}`).on(`{"x-unsupported": "use it on a service, for all its routes"}`, resource.WhereGlobalRule),
		Filters: []Filter{{Name: BodyLimit, Single: true, Config: &bufferv3.Buffer{MaxRequestBytes: wrapperspb.UInt32(1)}}},
		Compile: func(out *Output, config Config) {
			most := uint32(config.GetFields()["max_body_size"].GetNumberValue())
			if most == 0 {
				return
			}
			out.configure(BodyLimit, &bufferv3.BufferPerRoute{Override: &bufferv3.BufferPerRoute_Buffer{
				Buffer: &bufferv3.Buffer{MaxRequestBytes: wrapperspb.UInt32(most)},
			}})
		},
	}
}
