// Package gateway is muster's embedded HTTP gateway, a data plane in Go. It subscribes to
// a gateway group with package dataplane, supports exactly the xDS fields that muster's
// compiler writes, answers as Envoy does, and refuses every other field by name.
//
//	g, err := gateway.New(gateway.Config{
//		HTTPAddr: "127.0.0.1:9080", HTTPSAddr: "127.0.0.1:9443", StatusAddr: "127.0.0.1:7085",
//		Servers: []string{"127.0.0.1:7943"}, Insecure: true,
//		Group: "default", NodeID: "gateway-1",
//	})
//	...
//	err = g.Run(ctx)
//
// DESIGN.md describes how it works and where it differs from Envoy.
//
// # Files
//
// A file's prefix names its layer:
//
//	downstream_  listeners, and the connections of clients
//	filter_      Envoy's HTTP filters
//	cel_, lua_   the compiler's CEL expressions and Lua scripts, implemented in Go
//	upstream_    clusters, load balancing, health checks, and forwarding to nodes
//	stream_      TCP and TLS routes
//	metrics_     request metrics, and those of the process
//
// The other files apply configuration (apply.go), follow a request (serve.go, exchange.go, route.go), or
// serve several layers. The gateway's own HTTP/1 parser is in internal/http1.
package gateway
