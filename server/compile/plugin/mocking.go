package plugin

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

func mocking() Plugin {
	return Plugin{
		Name: "mocking",
		Text: `Returns a fixed response instead of proxying; the route needs no upstream.

The route's other plugins run first, except for rate limits, which do not count these requests.

The body is sent literally. APISIX replaces each $name in it, an unknown one with nothing, so lint and apply warn
of them, and refuse ${name}.`,
		Example: `
services:
  - name: shop
    routes:
      - name: status
        uris: [/status]
        plugins:
          mocking: {response_example: '{"open": true}'}`,
		Position:  accessAt(180),
		Inspects:  always(), // it responds to every request
		variables: variablesIn(catalog.InRequestHeaders, "response_headers"),
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"response_example": {"type": "string", "description": "The response body, sent literally."},
				"response_status": {"type": "integer", "default": 200, "minimum": 200, "maximum": 599, "description": "The status code."},
				"content_type": {"type": "string", "default": "application/json;charset=utf8", "minLength": 1, "description": "The value of the Content-Type header."},
				"response_headers": {"type": "object", "additionalProperties": {}, "description": "Additional headers by name. Values may contain the variables of proxy-rewrite."},
				"with_mock_header": {"type": "boolean", "default": true, "description": "Whether the response has the header X-Mock-By."},
				"delay": {"type": "integer", "default": 0, "minimum": 0, "maximum": 86400, "description": "Seconds before the response."},
				"response_schema": {"type": "object", "additionalProperties": {}, "description": "A JSON schema. Without response_example, the body is generated from the example of each property."}
			}
		}`).on(`{"x-unsupported": "use it on a service, for all its routes"}`, resource.WhereGlobalRule),
		Check: func(config Config) resource.Problems {
			_, problems := mockedAnswer(config)
			return problems
		},
		CheckNew: warnOfMockedBody,
		Compile: func(out *Output, config Config) {
			answer, _ := mockedAnswer(config)
			headers := map[string]string{}
			for _, name := range sortedKeys(answer.Headers) {
				headers[responseName(name)] = out.answerValue(answer.Headers[name])
			}
			answer.Headers = headers
			out.Answers = append(out.Answers, answer)
			if seconds := config.GetFields()["delay"].GetNumberValue(); seconds > 0 {
				out.configure("fault-injection", &faultv3.HTTPFault{DisableDownstreamClusterStats: true, Delay: fixedDelay(seconds, &typev3.FractionalPercent{Numerator: 100})})
			}
		},
	}
}

// exampleOf makes a value of a JSON schema.
func exampleOf(schema map[string]any) any {
	if example, given := schema["example"]; given {
		return example
	}
	switch schema["type"] {
	case "string":
		return "text"
	case "integer", "number":
		return 1
	case "boolean":
		return true
	case "array":
		items, _ := schema["items"].(map[string]any)
		return []any{exampleOf(items)}
	}
	object := map[string]any{}
	properties, _ := schema["properties"].(map[string]any)
	for name, one := range properties {
		property, _ := one.(map[string]any)
		object[name] = exampleOf(property)
	}
	return object
}

// maxDirectBody is the most that Envoy lets a fixed response hold, in bytes.
const maxDirectBody = 4096

func mockedAnswer(config Config) (Answer, resource.Problems) {
	var c struct {
		Body        string `json:"response_example"`
		Status      uint32 `json:"response_status"`
		ContentType string `json:"content_type"`
		Marked      bool   `json:"with_mock_header"`
	}
	config.decode(&c)
	var problems resource.Problems
	switch schema := config.GetFields()["response_schema"]; {
	case config.GetFields()["response_example"] != nil:
	case schema == nil:
		return Answer{}, problemAt("response_example", resource.CodeRequired, "needs response_example or response_schema", "")
	default:
		body, err := json.Marshal(exampleOf(schema.GetStructValue().AsMap()))
		if err != nil {
			return Answer{}, problemAt("response_schema", resource.CodeInvalid, "has an example that cannot be encoded as JSON", "")
		}
		c.Body = string(body)
	}
	if len(c.Body) > maxDirectBody {
		problems = problemAt("response_example", resource.CodeInvalid, fmt.Sprintf("is longer than %d bytes", maxDirectBody), "serve it from an upstream")
	}
	// Envoy adds a Location to responses with status 201 or 3xx.
	headers := map[string]string{"location": ""}
	if c.Marked {
		headers["x-mock-by"] = "muster"
	}
	put := func(path, name string, v *structpb.Value) {
		value, why := headerValue(v, catalog.InRequestHeaders)
		if why = cmp.Or(badHeader(name), why); why != "" {
			problems = append(problems, problemAt(path, resource.CodeUnsupported, why, variablesHint(catalog.InRequestHeaders))...)
		}
		headers[strings.ToLower(name)] = value
	}
	put("content_type", "content-type", structpb.NewStringValue(c.ContentType))
	given := config.GetFields()["response_headers"].GetStructValue().GetFields()
	for _, name := range sortedKeys(given) {
		put(below("response_headers", name), name, given[name])
	}
	return Answer{Status: c.Status, Body: c.Body, Headers: headers}, problems
}
