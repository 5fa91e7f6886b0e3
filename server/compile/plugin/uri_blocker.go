package plugin

import "github.com/musterhq/muster/resource"

func uriBlocker() Plugin {
	return Plugin{
		Name: "uri-blocker",
		Text: `Blocks requests by their path and query string.

Rules match the normalized URI, without dot segments and repeated slashes, and run after authentication: a
blocked request without a key gets 401.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins: {uri-blocker: {block_rules: ["\\.php$", "^/internal/"], rejected_code: 404}}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Phase: Restricting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"block_rules": {"type": "array", "items": {"type": "string", "minLength": 1, "maxLength": 4096}, "description": "Regular expressions, none of which may match a part of path and query."},
				"case_insensitive": {"type": "boolean", "default": false, "description": "Whether matching is case-insensitive."},
				"rejected_code": {"type": "integer", "default": 403, ` + refusedStatuses + `, "description": "Status code for rejected requests."},
				"rejected_msg": {"type": "string", "minLength": 1, "description": "Response body for rejected requests."}
			},
			"required": ["block_rules"]
		}`),
		Check: func(config Config) resource.Problems { return checkRegexes("block_rules", uriBlockerOf(config).Rules) },
		Compile: func(out *Output, config Config) {
			c := uriBlockerOf(config)
			if len(c.Rules) == 0 {
				return
			}
			body := ""
			if c.Message != "" {
				body = said("error_msg", c.Message)
			}
			match := containing(c.Rules)
			if c.AnyCase {
				match.GetSafeRegex().Regex = "(?i)" + match.GetSafeRegex().GetRegex()
			}
			out.refuse("uri-blocker", c.Status, body, headerIs(":path", match))
		},
	}
}

type uriBlockerConfig struct {
	Rules   []string `json:"block_rules"`
	AnyCase bool     `json:"case_insensitive"`
	Status  int      `json:"rejected_code"`
	Message string   `json:"rejected_msg"`
}

func uriBlockerOf(config Config) (c uriBlockerConfig) {
	config.decode(&c)
	return c
}
