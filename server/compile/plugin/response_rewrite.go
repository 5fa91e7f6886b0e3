package plugin

import (
	"encoding/base64"
	"slices"
	"strconv"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func responseRewrite() Plugin {
	return Plugin{
		Name: "response-rewrite",
		Text: `Changes the status, headers and body of responses, including those from other plugins, such as a 403.

Header values may contain [variables](variables.md); an empty value removes the header. In a name, _ stands for -,
and add replaces a header that can have only one value, such as Content-Type or Location. While any route of the
group changes status or body, or has vars on the status, Envoy runs a Lua script for each response, which costs
a few µs.

filters buffer the whole body, or each event of a text/event-stream, and abort a response if that is larger
than 8 MiB. The upstream is asked for the whole body without compression; if it compresses anyway, the
client gets 502. gRPC responses, empty bodies, and rejections by authentication, restrictions and other plugins
in the agent pass unchanged. For filters, Envoy needs [an agent](../operate/agent-plugins.md); without one it responds with 503.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      response-rewrite:
        headers:
          set: {Strict-Transport-Security: max-age=31536000}
          add: ["Cache-Control: no-store"]
          remove: [Server]
    routes:
      - {name: orders, uris: [/orders/*]}
      - name: closed
        uris: [/returns/*]
        plugins:
          response-rewrite: {status_code: 410, body: '{"message": "closed"}', headers: {set: {Content-Type: application/json}}}`,
		ChangesStatus: true,
		variables:     variablesIn(catalog.InResponseHeaders, "headers"),
		Phase:         Outermost,
		SideBySide:    true,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"status_code": {"type": "integer", "minimum": 200, "maximum": 598, "description": "The new status."},
				"body": {"type": "string", "description": "The new body."},
				"body_base64": {"type": "boolean", "default": false, "description": "Whether body is encoded in base64."},
				"headers": {
					"type": "object", "description": "Header changes. Keys other than the following are headers to set.",
					"properties": {` + conditionalSchema + `
						"add":    {"type": "array", "items": {"type": "string", "pattern": "^[^:]+:", "x-secret": true}, "description": "Headers that are added to those of the response, each as \"name: value\"."},
						"set":    {"type": "object", "additionalProperties": {}, "description": "Headers that replace those of the response."},
						"remove": {"type": "array", "items": {"type": "string", "minLength": 1}, "description": "Names of headers to remove."}
					},
					"additionalProperties": {}
				},
				"filters": {"type": "array", "minItems": 1, "description": "Replacements in the body, in order.", "items": {
					"type": "object",
					"properties": {
						"regex":   {"type": "string", "minLength": 1, "description": "The regular expression to replace, in RE2 syntax."},
						"replace": {"type": "string", "description": "The replacement; $1 or ${1} is a group, $$ a dollar sign."},
						"scope":   {"type": "string", "default": "once", "enum": ["once", "global"], "description": "Whether the first match is replaced, or all."},
						"options": {"type": "string", "default": "jo", "pattern": "^[imsjou]*$", "description": "The flags i, m and s; j, o and u change nothing."}
					},
					"required": ["regex", "replace"]
				}},
				` + unused(`max_resp_body_size`) + `,
				"vars": {"type": "array", "items": {}, "description": "Expressions as in a route's vars, which may also compare status. The plugin changes only responses that match them. A global rule can compare status only."}
			}
		}`),
		Check: checkResponseRewrite,
		CheckNew: func(config Config) resource.Problems {
			return slices.Concat(checkHeaderLengths(config), mixedHeaders(config), warnOfFilteredSize(config),
				warnOfDownNodes("vars", allOf(config.GetFields()["vars"].GetListValue())))
		},
		Filters: []Filter{{Name: "response-rewrite", Config: &headermutationv3.HeaderMutation{}}, responsesFilter()},
		Compile: compileResponseRewrite,
	}
}

func compileResponseRewrite(out *Output, config Config) {
	changes := map[string]any{}
	statuses := responseVarsOf(config.Struct).statuses()
	headers := out.responseMutations(config.GetFields()["headers"].GetStructValue())
	switch headers = out.claimHeaders(headers, catalog.InResponseHeaders, statuses); {
	case statuses != nil:
		changes["when"], changes["headers"] = statuses, out.conditionalHeaders(headers)
	case len(headers) > 0:
		out.enable("response-rewrite", &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{ResponseMutations: headers}})
	}
	if filters := config.withDefaults()["filters"]; filters != nil {
		step := map[string]any{"filters": filters}
		if statuses != nil {
			step["statuses"] = statuses
		}
		out.Guards = true // they may be there to hide something
		out.call("response-rewrite", step, failClosed)
	}
	if status := config.GetFields()["status_code"]; status != nil {
		out.NewStatus = !out.global()
		code := strconv.Itoa(int(status.GetNumberValue()))
		changes["status"] = code
		out.claim(claim{field: "status_code", subject: "the status of responses", value: code, statuses: statuses}) // the script chooses for each response
	}
	if body, given, _ := newBody(config); given {
		changes["body"], out.ReplacesBody = scriptText(body), true
		out.claim(claim{field: "body", subject: "the body of responses", value: body, statuses: statuses}) // likewise
		if out.global() || out.has("proxy-cache") {                                                        // a range of a hit has the status 206, which vars may not cover
			out.mutate(requestIDFilter, addition(wire.ReplacedHeader, "1", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
			out.PrivateHeaders = append(out.PrivateHeaders, wire.ReplacedHeader)
		}
		if !out.global() { // without the script the client would get the body that this one hides
			out.require(wire.Responses)
		}
	}
	if all, _ := structpb.NewStruct(changes); len(changes) > 0 { // of valid strings and numbers
		out.changeResponses(all.GetFields())
	}
}

func newBody(config Config) (body string, given bool, err error) {
	fields := config.GetFields()
	body = fields["body"].GetStringValue()
	if fields["body_base64"].GetBoolValue() {
		decoded, err := base64.StdEncoding.DecodeString(body)
		return string(decoded), fields["body"] != nil, err
	}
	return body, fields["body"] != nil, nil
}

func checkResponseRewrite(config Config) resource.Problems {
	_, problems := mutations(config.GetFields()["headers"].GetStructValue(), catalog.InResponseHeaders)
	problems = append(problems, checkResponseVars(config)...)
	if conditional, _ := conditionalMutations(config.GetFields()["headers"].GetStructValue(), catalog.InResponseHeaders); conditional != nil && responseVarsOf(config.Struct).status != nil {
		problems = append(problems, problemAt("headers", resource.CodeConflict, "set_if_present and set_if_absent cannot be combined with vars on the status", "use set or add")...)
	}
	if _, _, err := newBody(config); err != nil {
		problems = append(problems, problemAt("body", resource.CodeInvalid, "is not valid base64", "remove body_base64 if it is plain text")...)
	}
	var c struct{ Filters []settings.Filter }
	config.decode(&c)
	for i, f := range c.Filters {
		if _, err := f.Compile(); err != nil {
			problems = append(problems, problemAt("filters["+strconv.Itoa(i)+"].regex", resource.CodeInvalid, err.Error(), "RE2 has no lookarounds and no backreferences")...)
		}
	}
	if c.Filters != nil && config.GetFields()["body"] != nil {
		problems = append(problems, problemAt("filters", resource.CodeConflict, "body replaces what filters would search", "remove one")...)
	}
	return problems
}
