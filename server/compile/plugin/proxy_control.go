package plugin

import (
	"cmp"
	"slices"
)

// ProxyControl is the name of the plugin that buffers requests.
const ProxyControl = "proxy-control"

// defaultBufferLimit is the size in bytes of the longest body that is buffered without client-control. It is the longest that can be retried.
const defaultBufferLimit = 8 << 20

func proxyControl() Plugin {
	return Plugin{
		Name: ProxyControl,
		Text: `Holds a request until its body is complete, if request_buffering is true. The upstream then gets the body
at once and with a Content-Length, which some WSGI servers require. Unlike in APISIX, requests are streamed
unless the field is set.

Bodies are held in memory. One above max_body_size of the route's client-control gets 413, as does one above
8 MiB if the route has no such limit. WebSockets and requests to gRPC upstreams are never buffered. In a global
rule the plugin has no effect.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      proxy-control: {request_buffering: true}
      client-control: {max_body_size: 33554432}
    routes:
      - {name: uploads, uris: [/uploads/*]}`,
		Position: accessAt(240),
		Schemas: onRequests(`{"type": "object", "properties": {
			"request_buffering": {"type": "boolean", "description": "Whether requests are buffered before they are proxied. Without the field they are not."}
		}}`),
		Compile: compileProxyControl,
	}
}

func compileProxyControl(out *Output, config Config) {
	const field = "request_buffering"
	if !config.GetFields()[field].GetBoolValue() {
		return
	}
	if out.global() {
		out.warn(field, "has no effect in a global rule", "use the plugin on services")
		return
	}
	var limit uint32
	for _, c := range out.configs {
		if c.Name == BodyLimit && !c.Disabled() {
			if limit = maxBodySize(Config{Struct: c.Config}); limit == 0 {
				out.warn(field, "limits bodies to 8 MiB, although client-control has no limit", "set max_body_size to the largest body that is to be held in memory")
			}
		}
	}
	out.Buffered = true
	out.holdBodies(cmp.Or(limit, defaultBufferLimit))
}

// buffersRequests reports whether the object's proxy-control holds all bodies.
func (o *Output) buffersRequests() bool {
	return slices.ContainsFunc(o.configs, func(c Configured) bool {
		return c.Name == ProxyControl && !c.Disabled() && c.Config.GetFields()["request_buffering"].GetBoolValue()
	})
}
