package plugin

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/resource"
)

func requestValidation() Plugin {
	return Plugin{
		Name: "request-validation",
		Text: `Validates request headers and bodies against JSON Schemas.

A body is parsed as JSON, or as a form according to its Content-Type. It is sent upstream unchanged, except that
a missing property in JSON gets its default. JSON with a duplicate key in one object is rejected, and so is a form
that looks like JSON. Schemas use draft 7 unless
$schema specifies another, and can only refer to their own definitions. Patterns use RE2 syntax. Validation
error messages differ from API7's.` + needsAgent,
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
		Position: rewriteAt(100),
		Inspects: beforeRewrites,
		Phase:    Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"header_schema": {"description": "The schema of an object with the headers. Names are case-insensitive; a repeated header is a list."},
				"body_schema": {"description": "The schema of the body."},
				"max_req_body_size": ` + maxBodySchema + `,
				"rejected_code": {"type": "integer", "default": 400, "minimum": 200, "maximum": 599, "description": "Status code for rejected requests."},
				"rejected_msg": {"type": "string", "minLength": 1, "maxLength": 256, "description": "Response body for rejected requests, instead of the validation error."}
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
					problems = append(problems, problemAt(name, resource.CodeInvalid, "is not a valid JSON Schema: "+err.Error(), "")...)
				}
			}
			return problems
		},
		Compile: compileRequestValidation,
	}
}

func compileRequestValidation(out *Output, config Config) {
	always, sometimes := schemaDefaults(config.GetFields()["body_schema"])
	if sometimes {
		out.warn("body_schema", "a default below anyOf, oneOf, not, if or another condition has no effect; APISIX may write it into the body", "move it to properties")
	}
	if always {
		config = withSwitch(config, "fill_defaults")
	}
	if config.GetFields()["body_schema"] != nil {
		config = withSwitch(config, "bare_fields")
	}
	guardCall("request-validation", "body_schema")(out, config)
}

// withSwitch sets a field for data planes. It is not in the plugin's schema, so that users cannot write it.
func withSwitch(config Config, field string) Config {
	schema := *config.schema
	schema.Properties = maps.Clone(schema.Properties)
	schema.Properties[field] = &Schema{Default: true}
	config.schema = &schema
	return config
}

// schemaDefaults reports whether a schema has properties with a default where [settings.FillDefaults] finds them, and elsewhere.
func schemaDefaults(schema *structpb.Value) (always, sometimes bool) {
	for keyword, value := range schema.GetStructValue().GetFields() {
		below := append([]*structpb.Value{value}, value.GetListValue().GetValues()...)
		followed := slices.Contains([]string{"properties", "definitions", "$defs", "allOf"}, keyword) || keyword == "items" && len(below) == 1
		switch keyword {
		case "default", "const", "enum", "examples":
			continue
		case "properties", "patternProperties", "definitions", "$defs", "dependencies":
			below = slices.Collect(maps.Values(value.GetStructValue().GetFields()))
		}
		for _, one := range below {
			a, s := schemaDefaults(one)
			a = a || keyword == "properties" && one.GetStructValue().GetFields()["default"] != nil
			always, sometimes = always || a && followed, sometimes || s || a && !followed
		}
	}
	return always, sometimes
}
