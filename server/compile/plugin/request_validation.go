package plugin

import (
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/resource"
)

func requestValidation() Plugin {
	return Plugin{
		Name: "request-validation",
		Text: `Checks the headers and the body of requests against JSON Schemas.

A body is JSON, or a form if its Content-Type says so. It goes upstream as it came; JSON with a name twice in one
object is refused, and so is a form that looks like JSON.
Schemas are of draft 7 unless $schema names another, and can refer to their own parts only.
Patterns have the syntax of RE2. The texts that say what is wrong differ from API7's.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: search
        uris: [/search]
        plugins:
          request-validation: {header_schema: {required: [X-Tenant]}}
      - name: order
        uris: [/orders]
        methods: [POST]
        plugins:
          request-validation:
            body_schema: {type: object, required: [item], properties: {count: {type: integer, minimum: 1}}}`,
		Phase: Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"header_schema": {"description": "The schema of an object with the headers. Names match in any case; a repeated header is a list."},
				"body_schema": {"description": "The schema of the body."},
				"max_req_body_size": ` + maxBodySchema + `,
				"rejected_code": {"type": "integer", "default": 400, "minimum": 200, "maximum": 599, "description": "The status that other requests are answered."},
				"rejected_msg": {"type": "string", "minLength": 1, "maxLength": 256, "description": "The text that they are answered, in place of what is wrong."}
			}
		}`),
		Check: func(config Config) resource.Problems {
			fields := config.GetFields()
			if fields["header_schema"] == nil && fields["body_schema"] == nil {
				return problemAt("", resource.CodeRequired, "needs header_schema or body_schema", "")
			}
			var problems resource.Problems
			for _, name := range []string{"header_schema", "body_schema"} {
				if _, err := settings.CompileSchema(fields[name].AsInterface()); err != nil {
					problems = append(problems, problemAt(name, resource.CodeInvalid, "is no JSON Schema: "+err.Error(), "")...)
				}
			}
			return problems
		},
		Compile: guardCall("request-validation", "body_schema"),
	}
}
