package plugin

import (
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"

	"github.com/musterhq/muster/resource"
)

func uaRestriction() Plugin {
	return forConsumers(Plugin{
		Name: "ua-restriction",
		Text: `Allows or denies clients by their User-Agent header. Rejected requests get 403 with message.

Envoy joins repeated User-Agent headers with commas, for the rules and for the upstream.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins: {ua-restriction: {denylist: ["(?i)bot", ^curl/]}}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Phase: Restricting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"allowlist": {"type": "array", "minItems": 1, "items": {"type": "string", "minLength": 1}, "description": "Regular expressions, one of which must match a part of the header."},
				"denylist": {"type": "array", "minItems": 1, "items": {"type": "string", "minLength": 1}, "description": "Regular expressions, none of which may match a part of the header."},
				"bypass_missing": {"type": "boolean", "default": false, "description": "Whether requests without the header pass."},
				"message": {"type": "string", "default": "Not allowed", "minLength": 1, "maxLength": 1024, "description": "Response body for rejected requests."}
			},
			"oneOf": [{"required": ["allowlist"]}, {"required": ["denylist"]}]
		}`),
		Check: func(config Config) resource.Problems {
			c := uaRestrictionOf(config)
			return append(checkRegexes("allowlist", c.Allowed), checkRegexes("denylist", c.Denied)...)
		},
		Compile: func(out *Output, config Config) {
			c := uaRestrictionOf(config)
			missing := headerMissing("user-agent")
			var refused []*rbacconfigv3.Permission
			if !c.BypassMissing {
				refused = append(refused, missing)
			}
			if c.Denied != nil {
				refused = append(refused, headerIs("user-agent", containing(c.Denied)), unreadable("user-agent"))
			} else {
				refused = append(refused, both(except(missing), except(headerIs("user-agent", containing(c.Allowed)))))
			}
			out.refuse("ua-restriction", 403, said("message", c.Message), refused...)
		},
	})
}

type uaRestrictionConfig struct {
	Allowed       []string `json:"allowlist"`
	Denied        []string `json:"denylist"`
	BypassMissing bool     `json:"bypass_missing"`
	Message       string   `json:"message"`
}

func uaRestrictionOf(config Config) (c uaRestrictionConfig) {
	config.decode(&c)
	return c
}
