package plugin

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func opa() Plugin {
	return Plugin{
		Name: "opa",
		Text: `Authorizes each request with Open Policy Agent (OPA). The request passes if allow is true in the policy's result;
otherwise the client gets the result's status_code (403), headers and reason.

The input has request (scheme, method, host, port, path, headers, query) and var (remote_addr, server_port,
timestamp). While OPA is unavailable, or if its response exceeds 32 MiB, clients get 403. Without a result, or if
allow is not a boolean, they get 503.

API7 also sends var.server_addr and var.remote_port, and whole routes, services and consumers. Muster omits empty
fields, and plugins and upstreams, which may contain secrets. A rule that refers to a missing field is undefined, so
check policies that deny by such a field.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      opa: {host: "http://127.0.0.1:8181", policy: shop}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position:    accessAt(100),
		Sets:        headersIn("send_headers_upstream"),
		Renames:     "send_headers_upstream",
		Inspects:    always("request_method", "http_"),
		Delivery:    commonDelivery,
		Environment: Environment{Needed: "host", Related: "ssl_ca"},
		Phase:       Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"host": {"type": "string", "description": "The URL of OPA."},
				"policy": {"type": "string", "minLength": 1, "description": "The path of the policy under /v1/data/."},
				"send_headers_upstream": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Headers of the result to send upstream. Client headers with these names are removed."},
				"with_consumer": {"type": "boolean", "default": false, "description": "Whether the input has consumer.username. API7 sends the whole consumer."},
				"with_route": {"type": "boolean", "default": false, "description": "Whether the input has route, with its own id, name, uris, hosts, methods and labels. Not in a global rule."},
				"with_service": {"type": "boolean", "default": false, "description": "Whether the input has service, with id, name, hosts and labels. Not in a global rule."},
				` + trustFields("OPA's") + `,
				"timeout": {"type": "integer", "default": 3000, "minimum": 1, "maximum": 60000, "description": "Response timeout in milliseconds."},
				` + unused(`keepalive keepalive_pool keepalive_timeout`) + `
			},
			"required": ["host", "policy"]
		}`),
		Check:   checkOPA,
		Compile: compileOPA,
	}
}

func checkOPA(config Config) resource.Problems {
	problems := checkURLs(config, "http://127.0.0.1:8181", "host")
	for _, name := range []string{"with_route", "with_service"} {
		if config.where == resource.WhereGlobalRule && config.GetFields()[name].GetBoolValue() {
			problems = append(problems, problemAt(name, resource.CodeUnsupported, "a global rule does not know the route of a request", "use the plugin on services")...)
		}
	}
	for _, sent := range [][2]string{
		{"consumer", "username and consumer_name"}, {"route", "id, name, uris, hosts, methods and labels"}, {"service", "id, name, hosts and labels"},
	} {
		if field := "with_" + sent[0]; config.GetFields()[field].GetBoolValue() && (config.where != resource.WhereGlobalRule || sent[0] == "consumer") {
			problems = append(problems, resource.Problem{
				Path: field, Code: resource.CodeUnsupported, Warning: true,
				Message: "input." + sent[0] + " has only " + sent[1] + ", where APISIX sends the whole object", Hint: "check that the policy uses no other field",
			})
		}
	}
	return problems
}

// opaObject is what a policy learns of a route or a service.
type opaObject struct {
	ID      string            `json:"id"`
	Name    string            `json:"name,omitempty"`
	URIs    []string          `json:"uris,omitempty"`
	Hosts   []string          `json:"hosts,omitempty"`
	Methods []string          `json:"methods,omitempty"`
	Labels  map[string]string `json:"labels,omitempty"`
}

func compileOPA(out *Output, config Config) {
	fields, objects := config.withDefaults(), map[string]opaObject{}
	if r := out.route; r != nil && config.GetFields()["with_route"].GetBoolValue() {
		out.JudgedAs(out.object)
		objects["route"] = opaObject{ID: r.GetId(), Name: r.GetName(), URIs: r.GetUris(), Hosts: r.GetHosts(), Methods: r.GetMethods(), Labels: r.GetLabels()}
	}
	if s := out.service; s != nil && config.GetFields()["with_service"].GetBoolValue() {
		out.JudgedAs(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: s.GetId()})
		objects["service"] = opaObject{ID: s.GetId(), Name: s.GetName(), Hosts: s.GetHosts(), Labels: out.serviceLabels()}
	}
	if len(objects) > 0 {
		fields["objects"], out.owner = objects, out.object // each route needs a configuration of its own
	}
	out.call("opa", fields, failClosed)
}
