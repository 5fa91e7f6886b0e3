package plugin

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

const requestIDFilter = "request-id"

func requestID() Plugin {
	return Plugin{
		Name: "request-id",
		Text: `Adds an id to each request that has none or an empty one, and returns it in the response.

The id is a random UUID. Responses from other plugins, such as a 403, also carry it, except responses from
global rules when the plugin is on a service or a route and the client sent no id.`,
		Example: `
global_rules:
  request-id: {header_name: X-Correlation-Id}`,
		Position: rewriteAt(30),
		Sets: func(c Config) []string {
			return headerVariables(cmp.Or(c.GetFields()["header_name"].GetStringValue(), "x-request-id"))
		},
		Phase:      Outermost,
		SideBySide: true,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"header_name": {"type": "string", "default": "X-Request-Id", "description": "The header that contains the id."},
				"include_in_response": {"type": "boolean", "default": true, "description": "Whether the response includes the id."},
				"algorithm": {"type": "string", "default": "uuid", "enum": ["uuid", "nanoid", "range_id", "ksuid"], "description": "Has no effect: ids are UUIDs."},
				"range_id": {"x-unused": true, "description": "Has no effect, like algorithm."}
			}
		}`),
		Check: checkRequestID,
		CheckNew: func(config Config) resource.Problems {
			if a := config.GetFields()["algorithm"].GetStringValue(); a == "" || a == "uuid" {
				return nil
			}
			return resource.Problems{{Path: "algorithm", Code: resource.CodeUnsupported, Message: "has no effect: ids are UUIDs", Warning: true}}
		},
		Filters: []Filter{{Name: requestIDFilter, Config: &headermutationv3.HeaderMutation{}}},
		Compile: compileRequestID,
	}
}

type requestIDConfig struct {
	Header     string `json:"header_name"`
	InResponse bool   `json:"include_in_response"`
}

var (
	plainName    = regexp.MustCompile(`^[0-9A-Za-z_-]+$`)
	reservedName = regexp.MustCompile(`(?i)^(host$|` + wire.PrivateHeaderPrefix + `)`)
)

func checkRequestID(config Config) resource.Problems {
	var c requestIDConfig
	config.decode(&c)
	if !plainName.MatchString(c.Header) || reservedName.MatchString(c.Header) {
		return problemAt("header_name", resource.CodeInvalid, "this header cannot be used for the id", "a name may contain letters, digits, - and _, and must not be Host or begin with x-muster-")
	}
	return nil
}

func compileRequestID(out *Output, config Config) {
	var c requestIDConfig
	config.decode(&c)
	value := fmt.Sprint(strings.ToLower(c.Header), " ", c.InResponse)
	if !out.claim(claim{field: "header_name", subject: headerSubject(c.Header, catalog.InRequestHeaders), action: DerivesHeader, value: value}) {
		return
	}
	// No mutation tells an empty header from a missing one, but copying an empty one adds nothing.
	const id, absent = wire.PrivateHeaderPrefix + "id", corev3.HeaderValueOption_ADD_IF_ABSENT
	given := "%REQ(" + c.Header + ")%"
	m := &headermutationv3.Mutations{RequestMutations: []*mutationrulesv3.HeaderMutation{
		addition(id, given, absent), addition(id, out.newID(c.Header), absent),
		addition(c.Header, "%REQ("+id+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD), removal(id),
	}}
	if c.InResponse && out.claim(claim{field: "include_in_response", subject: headerSubject(c.Header, catalog.InResponseHeaders), action: DerivesHeader}) {
		m.ResponseMutations = append(m.ResponseMutations, addition(responseName(c.Header), given, absent))
	}
	out.enable(requestIDFilter, &headermutationv3.HeaderMutationPerRoute{Mutations: m})
}

// newID returns the format of the id for a request without the header. Global rules with different headers share one id.
func (o *Output) newID(header string) string {
	if o.rules != nil {
		if first := o.rules.idHeader; first != "" {
			return "%REQ(" + first + ")%"
		}
		o.rules.idHeader = header
	}
	return "%UNIQUE_ID%"
}
