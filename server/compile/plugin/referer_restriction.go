package plugin

import (
	"regexp"
	"strconv"
	"strings"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
)

func refererRestriction() Plugin {
	const host = `"pattern": "^\\*?[0-9a-zA-Z-._\\[\\]:]+$"`
	return forConsumers(Plugin{
		Name: "referer-restriction",
		Text: `Allows or denies requests by the host in their Referer header. Rejected requests get 403 with message.

The whitelist is case-sensitive, as in APISIX. Browsers send hosts in lower case.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins: {referer-restriction: {whitelist: [shop.example.com, "*.example.org"], bypass_missing: true}}
    routes:
      - {name: images, uris: [/images/*]}`,
		Position: accessAt(30),
		Inspects: always("http_referer"),
		Phase:    Restricting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"whitelist": {"type": "array", "minItems": 1, "items": {"type": "string", ` + host + `}, "description": "Hosts to allow; all others are denied. A leading * matches any string."},
				"blacklist": {"type": "array", "minItems": 1, "items": {"type": "string", ` + host + `}, "description": "Hosts to deny."},
				"bypass_missing": {"type": "boolean", "default": false, "description": "Whether requests with a missing or malformed Referer header are allowed."},
				"message": {"type": "string", "default": "Your referer host is not allowed", "minLength": 1, "maxLength": 1024, "description": "Response body for rejected requests."}
			},
			"oneOf": [{"required": ["whitelist"]}, {"required": ["blacklist"]}]
		}`),
		Compile: func(out *Output, config Config) {
			var c struct {
				Allowed       []string `json:"whitelist"`
				Denied        []string `json:"blacklist"`
				BypassMissing bool     `json:"bypass_missing"`
				Message       string   `json:"message"`
			}
			config.decode(&c)
			url := headerIs("referer", refererFrom(`[^:/?]+`, false))
			for i, h := range c.Allowed {
				if h != strings.ToLower(h) {
					out.warn("whitelist["+strconv.Itoa(i)+"]", "matches no browser, as in APISIX: browsers send hosts in lower case", "write it in lower case")
				}
			}
			var refused []*rbacconfigv3.Permission
			if !c.BypassMissing {
				refused = append(refused, except(url))
			}
			if c.Denied != nil {
				refused = append(refused, headerIs("referer", refererFrom(hostPatterns(c.Denied), true)))
			} else {
				refused = append(refused, both(url, except(headerIs("referer", refererFrom(hostPatterns(c.Allowed), false)))))
			}
			out.refuse("referer-restriction", 403, said("message", c.Message), refused...)
		},
	})
}

// refererFrom matches URLs by a regex of their host.
func refererFrom(host string, anyCase bool) *matcherv3.StringMatcher {
	url := `(?:https?:)?//(?:` + host + `)(?:[:/?](?s:.*))?`
	if anyCase {
		url = "(?i)" + url
	}
	return regexMatcher(url)
}

func hostPatterns(hosts []string) string {
	patterns := make([]string, len(hosts))
	for i, h := range hosts {
		name, found := strings.CutPrefix(h, "*")
		patterns[i] = regexp.QuoteMeta(name)
		if found {
			patterns[i] = `[^:/?]*` + patterns[i]
		}
	}
	return strings.Join(patterns, "|")
}
