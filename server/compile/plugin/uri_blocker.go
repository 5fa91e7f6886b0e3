package plugin

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"

	"github.com/musterhq/muster/resource"
)

func uriBlocker() Plugin {
	return Plugin{
		Name: "uri-blocker",
		Text: `Blocks requests by their path and query string.

Rules match the normalized URI, without dot segments, and [each reading](paths.md) of its slashes. They match the path however it is
percent-encoded, and the query as the client sent it. If the path has an escape, they also match the decoded query.
As in APISIX, a flag such as (?i) outside a group also applies to the later rules.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins: {uri-blocker: {block_rules: ["\\.php$", "^/internal/"], rejected_code: 404}}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position: rewriteAt(70),
		Inspects: beforeRewrites,
		Phase:    Early,
		Filters:  []Filter{{Name: uriBlockerFilter, Config: &rbacv3.RBAC{}}},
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
		Check:    func(config Config) resource.Problems { return checkRegexes("block_rules", uriBlockerOf(config).Rules) },
		CheckNew: warnOfBlockRules,
		Compile: func(out *Output, config Config) {
			c := uriBlockerOf(config)
			if len(c.Rules) == 0 {
				return
			}
			body := ""
			if c.Message != "" {
				body = said("error_msg", c.Message)
			}
			rules := sharingFlags(c.Rules)
			var blocked []*rbacconfigv3.Permission
			escaped := withEscapes(rules)
			for _, target := range out.targetHeaders() {
				blocked = append(blocked, c.matching(target, rules))
				if escaped != nil { // APISIX decodes the path but not the query, and drops an empty query
					blocked = append(blocked, both(headerIs(target, regexMatcher(`[^?]*(?:%(?s:.*)|\?)`)), c.matching(target, escaped)))
				}
			}
			out.refuse("uri-blocker", c.Status, body, append(blocked, unreadable(":path"))...)
		},
	}
}

type uriBlockerConfig struct {
	Rules   []string `json:"block_rules"`
	AnyCase bool     `json:"case_insensitive"`
	Status  int      `json:"rejected_code"`
	Message string   `json:"rejected_msg"`
}

func warnOfBlockRules(config Config) (problems resource.Problems) {
	rules := uriBlockerOf(config).Rules
	if len(rules) == 0 {
		return difference("block_rules", "is empty, which blocks nothing; in API7 it blocks every request", "add a rule, or remove the plugin")
	}
	for i, rule := range sharingFlags(rules) {
		if losesBoundary(rule) {
			problems = append(problems, difference(fmt.Sprintf("block_rules[%d]", i),
				"on a path with a percent-escape, a word boundary in it blocks more than in APISIX",
				`put \b and \B directly after a character: write \b(a|b) for (\ba|\bb)`)...)
		}
	}
	return problems
}

var setsFlags = regexp.MustCompile(`\(\?[imsU-]+\)`)

// sharingFlags joins the rules from the first that sets a flag. APISIX joins all rules with |, so the flag
// applies to the later ones.
func sharingFlags(rules []string) []string {
	if i := slices.IndexFunc(rules, setsFlags.MatchString); i >= 0 {
		return append(rules[:i:i], strings.Join(rules[i:], "|"))
	}
	return rules
}

// matching selects the requests in whose path and query, which a header holds, one of the rules finds something.
func (c uriBlockerConfig) matching(header string, rules []string) *rbacconfigv3.Permission {
	match := containing(rules)
	if c.AnyCase {
		match.GetSafeRegex().Regex = "(?i)" + match.GetSafeRegex().GetRegex()
	}
	return headerIs(header, match)
}

func uriBlockerOf(config Config) (c uriBlockerConfig) {
	config.decode(&c)
	return c
}
