package plugin

import "github.com/musterhq/muster/resource"

func degraphql() Plugin {
	return Plugin{
		Name: "degraphql",
		Text: `Turns plain requests into a fixed GraphQL query.

Its variables come from the JSON body of a POST or the query string of a GET. Other methods get 405. Unlike
API7, muster does not parse the query: the upstream reports its errors.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: price
        uris: [/price]
        plugins:
          proxy-rewrite: {uri: /graphql}
          degraphql: {query: "query ($item: String!) { price(item: $item) }", variables: [item]}`,
		Position: accessAt(140),
		Inspects: always(), // it only translates the request
		Phase:    Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"query": {"type": "string", "minLength": 1, "description": "The GraphQL query sent upstream."},
				"variables": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "The variables that clients may set."},
				"operation_name": {"type": "string", "minLength": 1, "maxLength": 1024, "description": "The operation, if the query has several."},
				"max_req_body_size": `+maxBodySchema+`
			},
			"required": ["query"]
		}`).on(`{"x-unsupported": "use it on a route"}`, resource.WhereGlobalRule),
		Compile: guardCall("degraphql", "query"),
	}
}
