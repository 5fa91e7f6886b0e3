package plugin

import (
	"math"
	"net/url"
	"strconv"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func proxyMirror() Plugin {
	server := `"host": {"type": "string", "pattern": "^(http|grpc)s?://([0-9a-zA-Z.-]+|\\[[0-9a-fA-F:]+\\])(:[0-9]{1,5})?$", "description": "Scheme and address of the server: http, https, grpc or grpcs."},
		"sample_ratio": {"type": "number", "default": 1, "minimum": 0.00001, "maximum": 1, "description": "The fraction of requests to mirror."},
		` + trustFields("the server's")
	return Plugin{
		Name: "proxy-mirror",
		Text: `Mirrors all or a sample of requests to another server, whose responses are discarded.

A mirrored request has the Host, the path and the headers of the upstream request; in APISIX it has the client's
path. It times out after a minute, and no more
are sent while 1,000 are waiting for a response.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      proxy-mirror: {host: "http://10.0.0.9:8080", sample_ratio: 0.1}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position:    accessAt(220),
		Environment: Environment{Needed: "host others", Related: "ssl_ca"},
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				`+server+`,
				"others": {"type": "array", "maxItems": 15, "description": "Additional servers to mirror to.", "items": {"type": "object", "required": ["host"], "properties": {`+server+`}}},
				"path": {"x-unsupported": "Envoy mirrors to the path of the request"},
				"path_concat_mode": {"type": "string", "enum": ["replace", "prefix"], "default": "replace", "description": "Has no effect without path."}
			},
			"required": ["host"]
		}`).on(`{"x-unsupported": "use it on a service, for all its routes"}`, resource.WhereGlobalRule),
		Check:   func(config Config) resource.Problems { return eachMirror(&Output{}, config) },
		Compile: func(out *Output, config Config) { eachMirror(out, config) },
	}
}

// eachMirror adds the servers to the output and returns what is wrong with them.
func eachMirror(out *Output, config Config) resource.Problems {
	var problems resource.Problems
	for i, server := range append([]*structpb.Struct{config.Struct}, items(config.Struct, "others")...) {
		at, share := "host", 1.0
		if i > 0 {
			at = "others[" + strconv.Itoa(i-1) + "].host"
		}
		if given, is := server.GetFields()["sample_ratio"].GetKind().(*structpb.Value_NumberValue); is {
			share = given.NumberValue
		}
		node, found := mirrored(at, server)
		problems = append(problems, found...)
		out.Mirrors = append(out.Mirrors, &routev3.RouteAction_RequestMirrorPolicy{
			Cluster:                       out.upstream("proxy-mirror", at, node, copies).Cluster,
			DisableShadowHostSuffixAppend: true,
			RuntimeFraction: &corev3.RuntimeFractionalPercent{DefaultValue: &typev3.FractionalPercent{
				Numerator: uint32(math.Round(share * 1e6)), Denominator: typev3.FractionalPercent_MILLION,
			}},
		})
	}
	return problems
}

// mirrored is the server that gets the copies.
func mirrored(at string, config *structpb.Struct) (*musterv1.Upstream, resource.Problems) {
	u, err := url.Parse(config.GetFields()["host"].GetStringValue())
	if err != nil {
		return nil, problemAt(at, resource.CodeInvalid, "is not the address of a server", "for example http://10.0.0.9:8080")
	}
	port, _ := strconv.ParseUint(u.Port(), 10, 32)
	if u.Port() != "" && (port == 0 || port > 65535) {
		return nil, problemAt(at, resource.CodeInvalid, "has no valid port", "1 to 65535")
	}
	server := &musterv1.Upstream{Scheme: u.Scheme, Nodes: []*musterv1.Node{{Host: u.Hostname(), Port: int32(port)}}}
	switch trust := trustOf(config); {
	case !resource.UsesTLS(server):
	case !trust.Verify:
		server.Tls = &musterv1.UpstreamTls{Verify: new(false)}
	case resource.HasServerName(server):
		server.Tls = &musterv1.UpstreamTls{Ca: trust.CA, Sni: u.Hostname()}
	default:
		server.Tls = &musterv1.UpstreamTls{Ca: trust.CA, SubjectAltNames: []string{u.Hostname()}}
	}
	return server, nil
}

// copies bounds what copies take of a data plane if their server does not answer.
var copies = Tuning{MaxRequests: 1000, MaxDuration: time.Minute}
