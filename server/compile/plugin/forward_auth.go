package plugin

import (
	"cmp"
	_ "embed" // the script
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

//go:embed forward_auth.lua
var forwardAuthScript string // begins with wire.ForwardAuthScript

// forwardAuthOfRules asks the service of a global rule. It is not named as other twins are, so that it has a
// FilterKey of its own.
const forwardAuthOfRules = "forward-auth-of-rules"

// forwardAuth asks by a script: Envoy's ext_authz lets only a 200 pass and keeps the client's
// method. As for responsesFilter, the script stands in the route configuration.
func forwardAuth() Plugin {
	return Plugin{
		Name: "forward-auth",
		Text: `Delegates authorization of each request to an external service. If the service responds with 2xx, the request
goes upstream; otherwise the client gets the service's response.

The service gets a GET with X-Forwarded-Proto, -Method, -Host, -Uri and -For. The path in X-Forwarded-Uri is
normalized and keeps its other percent-escapes; APISIX decodes it.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      forward-auth:
        uri: https://auth.example.com/verify
        request_headers: [Authorization, Cookie]
        upstream_headers: [X-User-Id]
        client_headers: [Location]
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position: accessAt(60),
		Sets:     headersIn("upstream_headers"),
		Renames:  "upstream_headers",
		Inspects: func(c Config) []string {
			return append([]string{"request_method"}, headerVariables(forwardAuthOf(c).Request...)...)
		},
		Delivery:    commonDelivery,
		Environment: Environment{Needed: "uri", Related: "ssl_ca"},
		Phase:       Restricting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"uri": {"type": "string", "description": "The URL of the service."},
				"request_headers": {"type": "array", "items": {"type": "string"}, "description": "Request headers to send to the service."},
				"upstream_headers": {"type": "array", "items": {"type": "string"}, "description": "Headers of the service's response to send upstream. Client headers with these names are removed, in any spelling, also if the service sends none or is unavailable. X-Consumer-Username is refused in global rules, and on routes that authenticate or restrict consumers."},
				"client_headers": {"type": "array", "items": {"type": "string"}, "description": "Headers of the service's response to send to a rejected client."},
				` + trustFields("the service's") + `,
				"timeout": {"type": "integer", "default": 3000, "minimum": 1, "maximum": 60000, "description": "Response timeout in milliseconds."},
				"allow_degradation": {"type": "boolean", "default": false, "description": "Whether requests are allowed while the service is unavailable (fail open)."},
				"status_on_error": {"type": "integer", "default": 403, "minimum": 200, "maximum": 599, "description": "Status code for clients while the service is unavailable."},
				"request_method": {"type": "string", "default": "GET", "x-only": ["GET"], "x-reason": "request bodies are not buffered", "description": "The HTTP method for calling the service."},
				"extra_headers": {"x-unsupported": "the service gets headers of the request only"},
				"consumer_header": {"x-unsupported": "the service cannot set the consumer; forward the header with upstream_headers"},
				` + unused(`keepalive keepalive_pool keepalive_timeout`) + `
			},
			"required": ["uri"]
		}`),
		Check: func(config Config) resource.Problems {
			c := forwardAuthOf(config)
			var problems resource.Problems
			if parseURL(c.URI) == nil {
				problems = problemAt("uri", resource.CodeInvalid, "is not a valid URL", "for example https://auth.example.com/verify")
			}
			check := func(field string, names []string) {
				for i, name := range names {
					problems = append(problems, checkForwarded(field+"["+strconv.Itoa(i)+"]", name)...)
				}
			}
			check("request_headers", c.Request)
			check("upstream_headers", c.Upstream)
			check("client_headers", c.Client)
			return problems
		},
		Filters: []Filter{{Name: wire.ForwardAuth, Config: scripted(), Common: script(forwardAuthScript, nil), twin: forwardAuthOfRules, When: wire.AskHeader, required: true}},
		Compile: compileForwardAuth,
	}
}

// checkForwarded refuses the name of a header that cannot be copied to or from an authorization service.
func checkForwarded(path, name string) resource.Problems {
	if !plainName.MatchString(name) || reservedName.MatchString(name) || aboutBody[strings.ToLower(name)] {
		return problemAt(path, resource.CodeUnsupported, "this header cannot be forwarded", "remove Host, x-muster-..., and headers that describe the body")
	}
	return nil
}

// aboutBody are headers that are wrong beside another body, or none.
var aboutBody = map[string]bool{"content-length": true, "transfer-encoding": true, "connection": true}

type forwardAuthSettings struct {
	URI      string   `json:"uri"`
	Request  []string `json:"request_headers"`
	Upstream []string `json:"upstream_headers"`
	Client   []string `json:"client_headers"`
	Timeout  int      `json:"timeout"`
	Optional bool     `json:"allow_degradation"`
	Failed   int      `json:"status_on_error"`
}

func forwardAuthOf(config Config) (c forwardAuthSettings) {
	config.decode(&c)
	return c
}

func compileForwardAuth(out *Output, config Config) {
	c := forwardAuthOf(config)
	u := parseURL(c.URI)
	names := func(list []string) *structpb.Value {
		all := &structpb.ListValue{}
		for _, name := range list {
			all.Values = append(all.Values, structpb.NewStringValue(strings.ToLower(name)))
		}
		return structpb.NewListValue(all)
	}
	service := map[string]*structpb.Value{
		"cluster":  structpb.NewStringValue(out.callout(u, trustOf(config.Struct))),
		"host":     structpb.NewStringValue(u.Host),
		"path":     structpb.NewStringValue(u.RequestURI()),
		"request":  names(c.Request),
		"upstream": names(c.Upstream),
		"client":   names(c.Client),
		"timeout":  structpb.NewNumberValue(float64(c.Timeout)),
		"optional": structpb.NewBoolValue(c.Optional),
		"failed":   structpb.NewStringValue(strconv.Itoa(c.Failed)),
	}
	settings := &structpb.Struct{Fields: map[string]*structpb.Value{"service": structpb.NewStructValue(&structpb.Struct{Fields: service})}}
	// Any filter before it that changes headers can say so. The names of a global rule and a route add up,
	// and an empty header would not be added.
	identifying := cmp.Or(strings.Join(slices.Concat(c.Request, c.Upstream), ","), "1")
	out.mutate(requestIDFilter, addition(wire.AskHeader, identifying, corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD))
	if out.global() {
		out.configure(forwardAuthOfRules, script(forwardAuthScript, settings))
		return
	}
	out.require(wire.ForwardAuth)
	out.note(wire.ForwardAuth, settings.Fields)
}
