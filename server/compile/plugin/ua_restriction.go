package plugin

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"

	"github.com/musterhq/muster/resource"
)

func uaRestriction() Plugin {
	return forConsumers(Plugin{
		Name: "ua-restriction",
		Text: `Allows or denies clients by their User-Agent header. Rejected requests get 403 with message.

Envoy joins repeated User-Agent headers with commas, for the rules and for the upstream. So in a header with a
comma that no space follows, ^ and $ in the denylist also match at commas.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins: {ua-restriction: {denylist: ["(?i)bot", ^curl/]}}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position: accessAt(20),
		Inspects: always("http_user-agent"),
		Phase:    Restricting,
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
		CheckNew: warnOfAnchors,
		Compile: func(out *Output, config Config) {
			c := uaRestrictionOf(config)
			missing := headerMissing("user-agent")
			var refused []*rbacconfigv3.Permission
			if !c.BypassMissing {
				refused = append(refused, missing)
			}
			if c.Denied != nil {
				refused = append(refused, headerIs("user-agent", containing(c.Denied)), unreadable("user-agent"))
				if rules := anchoredAtCommas(c.Denied); rules != nil {
					// Most browsers send commas too, but before a space.
					refused = append(refused, both(headerIs("user-agent", containing([]string{`,(?:[^ ]|$)`})), headerIs("user-agent", containing(rules))))
				}
			} else {
				refused = append(refused, both(except(missing), except(headerIs("user-agent", containing(c.Allowed)))))
			}
			out.refuse("ua-restriction", 403, said("message", c.Message), refused...)
		},
	})
}

// warnOfAnchors reports the rules that deny a common client only because anchors also match at commas.
func warnOfAnchors(config Config) (problems resource.Problems) {
	const inApp = "Mozilla/5.0 (iPhone) AppleWebKit/605.1.15 (KHTML, like Gecko) [FBDV/iPhone14,2]"
	denies := func(rule string) bool {
		matched, _ := regexp.MatchString(rule, inApp) // Check reports an invalid rule
		return matched
	}
	for i, rule := range uaRestrictionOf(config).Denied {
		if !denies(rule) && slices.ContainsFunc(anchoredAtCommas([]string{rule}), denies) {
			problems = append(problems, difference(fmt.Sprintf("denylist[%d]", i),
				"also denies "+inApp+", unlike in APISIX: ^ and $ match at commas, with which Envoy joins repeated headers",
				"name the client in the rule, or use an allowlist")...)
		}
	}
	return problems
}

// anchoredAtCommas returns the rules with ^ or $, rewritten so that these also match where the lines of a
// repeated header were joined.
func anchoredAtCommas(rules []string) (anchored []string) {
	var rewrite func(*syntax.Regexp) *syntax.Regexp
	rewrite = func(re *syntax.Regexp) *syntax.Regexp {
		if slices.Contains([]syntax.Op{syntax.OpBeginText, syntax.OpBeginLine, syntax.OpEndText, syntax.OpEndLine}, re.Op) {
			return alternation(re, parsed(","))
		}
		out := withSubs(re)
		for _, sub := range re.Sub {
			out.Sub = append(out.Sub, rewrite(sub))
		}
		return out
	}
	for _, rule := range rules {
		if re, err := syntax.Parse(rule, syntax.Perl); err == nil {
			if after := RegexText(rewrite(re)); after != RegexText(re) {
				anchored = append(anchored, after)
			}
		}
	}
	return anchored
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
