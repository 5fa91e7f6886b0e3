package plugin

import (
	"crypto/sha256"
	_ "embed" // the script
	"encoding/hex"
	"fmt"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

//go:embed csrf.lua
var csrfScript string // begins with wire.CSRFScript

func csrfSource() string { return csrfScript + sha256Script + cookieScript }

// csrfKeyFilter tells the script the key of a route, which route and listener do not show.
const csrfKeyFilter = "csrf-key"

// csrf compares a header with a cookie by a script: Envoy's own filter looks at Origin and Referer, and
// pages that were made for API7's plugin send its header.
func csrf() Plugin {
	return Plugin{
		Name: "csrf",
		Text: `Protects against cross-site request forgery (CSRF). Each response sets a cookie with a signed token; requests
with any method except GET, HEAD and OPTIONS must repeat it in a header of the same name, which only pages of
this site can do. Other requests get 401.

Pages must read the cookie, so it cannot be HttpOnly. A request that an earlier plugin rejects, such as
key-auth, gets no token. While any route of the group has this plugin, Envoy runs a Lua script for each
request, which costs a few µs.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      csrf: {key: a-long-random-text}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position: accessAt(50),
		Inspects: func(c Config) []string {
			return []string{"request_method", "http_cookie", "http_" + fmt.Sprint(c.withDefaults()["name"])}
		},
		Phase: Restricting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"key": {"type": "string", "minLength": 1, "x-secret": true, "description": "The key that signs tokens."},
				"expires": {"type": "integer", "default": 7200, "minimum": 0, "maximum": 31536000, "description": "Token lifetime in seconds; 0 lasts until the browser closes."},
				"name": {"type": "string", "default": "apisix-csrf-token", "pattern": "^[A-Za-z0-9_-]+$", "description": "The name of the cookie and the header."}
			},
			"required": ["key"]
		}`).on(`{"x-unsupported": "use it on a service, for all its routes"}`, resource.WhereGlobalRule),
		Check: func(config Config) resource.Problems {
			if name := config.GetFields()["name"].GetStringValue(); reservedName.MatchString(name) {
				return problemAt("name", resource.CodeInvalid, "this header cannot be used for the token", "it must not be Host or begin with x-muster-")
			}
			return nil
		},
		Filters: []Filter{
			{Name: csrfKeyFilter, Single: true},
			{Name: wire.CSRF, Config: scripted(), Common: script(csrfSource(), nil), required: true},
		},
		Shared: []Shared{{Name: csrfKeyFilter, Config: func(bool) proto.Message { return keyRefuser() }}},
		Compile: func(out *Output, config Config) {
			var c struct {
				Key     string `json:"key"`
				Expires int64  `json:"expires"`
				Name    string `json:"name"`
			}
			config.decode(&c)
			key := sha256.Sum256([]byte(c.Key)) // any text becomes one that a header can hold
			tell := addition(wire.CSRFHeader, hex.EncodeToString(key[:]), corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
			out.chooseConfig("csrf", csrfKeyFilter, wire.CSRFHeader, &headermutationv3.HeaderMutation{
				Mutations: &headermutationv3.Mutations{RequestMutations: []*mutationrulesv3.HeaderMutation{tell}},
			})
			out.require(wire.CSRF)
			out.note(wire.CSRF, map[string]*structpb.Value{
				"name": structpb.NewStringValue(c.Name), "expires": structpb.NewNumberValue(float64(c.Expires)),
			})
		},
	}
}
