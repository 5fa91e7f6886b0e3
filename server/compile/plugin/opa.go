package plugin

import "github.com/musterhq/muster/resource"

func opa() Plugin {
	return Plugin{
		Name: "opa",
		Text: `Asks an Open Policy Agent about each request. It passes if the policy's result has allow; otherwise the client
gets the result's status_code (403), headers and reason.

The input has request (scheme, method, host, port, path, headers, query) and var (remote_addr, server_port,
timestamp). While OPA does not answer, clients get 403; without a result, 503.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      opa: {host: "http://127.0.0.1:8181", policy: shop}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Phase: Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"host": {"type": "string", "description": "The URL of OPA."},
				"policy": {"type": "string", "minLength": 1, "description": "The path of the policy below /v1/data/."},
				"send_headers_upstream": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Headers of the result that the upstream gets. The request loses its own of these names."},
				"with_consumer": {"type": "boolean", "default": false, "description": "Whether the input has consumer.username. API7 sends the whole consumer."},
				"with_route": {"type": "boolean", "default": false, "x-only": [false], "x-reason": "data planes do not have the objects; name a policy for each route", "description": "Whether the input has the route."},
				"with_service": {"type": "boolean", "default": false, "x-only": [false], "x-reason": "data planes do not have the objects; name a policy for each service", "description": "Whether the input has the service."},
				"ssl_verify": {"type": "boolean", "default": true, "description": "Whether OPA's certificate is verified."},
				"timeout": {"type": "integer", "default": 3000, "minimum": 1, "maximum": 60000, "description": "Milliseconds to wait for the answer."},
				` + unused(`keepalive keepalive_pool keepalive_timeout`) + `
			},
			"required": ["host", "policy"]
		}`),
		Check:   func(config Config) resource.Problems { return checkURLs(config, "http://127.0.0.1:8181", "host") },
		Compile: guardCall("opa", ""),
	}
}
