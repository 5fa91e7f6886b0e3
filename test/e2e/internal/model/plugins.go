package model

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// step is a plugin's function for a phase. passes is false if the plugin responds.
type step struct {
	plugin string
	passes func(*context, *conf) bool
}

// The phases list their plugins by descending priority.
var (
	rewritePhase = []step{
		{"real-ip", realIP},
		{"client-control", func(c *context, p *conf) bool { return p.MaxBodySize == 0 || len(c.sent.Body) <= p.MaxBodySize }},
		{"fault-injection", faultInjection},
		{"serverless-pre-function", function("rewrite")},
		{"cors", cors},
		{"uri-blocker", uriBlocker},
		{"request-validation", requestValidation},
		{"multi-auth", multiAuth},
		{"openid-connect", openIDConnect},
		{"hmac-auth", authentication("hmac-auth")},
		{"basic-auth", authentication("basic-auth")},
		{"jwt-auth", authentication("jwt-auth")},
		{"key-auth", authentication("key-auth")},
		{"proxy-rewrite", proxyRewrite},
		{"redirect", func(c *context, p *conf) bool { return p.RegexURI != nil && !c.regex(p.RegexURI[0]).MatchString(c.uri) }},
		{"serverless-post-function", function("rewrite")},
	}
	accessPhase = []step{
		{"mocking", func(*context, *conf) bool { return false }},
		{"serverless-pre-function", function("access")},
		{"ip-restriction", ipRestriction},
		{"ua-restriction", uaRestriction},
		{"referer-restriction", refererRestriction},
		{"csrf", csrf},
		{"consumer-restriction", consumerRestriction},
		{"forward-auth", forwardAuth},
		{"client-cert-auth", func(*context, *conf) bool { return false }}, // no generated request has a certificate
		{"htpasswd-auth", htpasswdAuth},
		{"auth-request", func(c *context, p *conf) bool { return c.ask(c.Header["x-token"], p.UpstreamHeaders) }},
		{"opa", opa},
		{"authz-keycloak", func(c *context, _ *conf) bool { return KeycloakGrants(c.Header["authorization"]) }},
		{"proxy-cache", proxyCache},
		{"limit-count", func(c *context, p *conf) bool { return c.count(p, "", p.Count) }},
		{"limit-req", func(c *context, p *conf) bool { return c.count(p, c.Route, p.Burst+1) }},
		{"traffic-split", trafficSplit},
		{"degraphql", func(c *context, _ *conf) bool { return c.method == http.MethodGet || c.method == http.MethodPost }},
		{"serverless-post-function", function("access")},
	}
)

// Plugins returns the names of the plugins that the model knows. It ignores all others.
func Plugins() []string {
	var names []string
	for _, s := range slices.Concat(rewritePhase, accessPhase) {
		names = append(names, s.plugin)
	}
	return names
}

// function stands for the one generated Lua function, which refuses requests whose header has the value in the field key.
func function(phase string) func(*context, *conf) bool {
	return func(c *context, p *conf) bool {
		return cmp.Or(p.Phase, "access") != phase || c.variable("http_"+p.Header) != p.Key
	}
}

func realIP(c *context, p *conf) bool {
	if p.TrustedAddresses != nil && !inRanges(c.client, p.TrustedAddresses) {
		return true
	}
	address := c.variable(p.Source)
	if p.Source == "http_x_forwarded_for" {
		hops := strings.Split(address, ", ")
		for p.Recursive && len(hops) > 1 && inRanges(hops[len(hops)-1], p.TrustedAddresses) {
			hops = hops[:len(hops)-1]
		}
		address = hops[len(hops)-1]
	}
	if withPort, err := netip.ParseAddrPort(address); err == nil {
		c.client = withPort.Addr().String()
	} else if _, err := netip.ParseAddr(address); err == nil {
		c.client = address
	}
	return true
}

func faultInjection(c *context, p *conf) bool {
	a := p.Abort
	return a == nil || (a.Percentage != nil && *a.Percentage == 0) || (a.Vars != nil && !slices.ContainsFunc(a.Vars, c.holds))
}

// cors responds to preflights. APISIX responds with 200 to other OPTIONS requests too, which refuses
// nobody. A data plane may proxy those, if the remaining plugins let them pass.
func cors(c *context, _ *conf) bool {
	return c.sent.Method != http.MethodOptions || c.Header["origin"] == "" || c.Header["access-control-request-method"] == ""
}

func uriBlocker(c *context, p *conf) bool {
	rules := strings.Join(p.BlockRules, "|")
	if p.CaseInsensitive {
		rules = "(?i)" + rules
	}
	return !c.regex(rules).MatchString(c.requestURI())
}

func requestValidation(c *context, p *conf) bool {
	if s := p.HeaderSchema; s != nil && slices.ContainsFunc(s.Required, func(name string) bool { return c.Header[name] == "" }) {
		return false
	}
	var body map[string]any
	return p.BodySchema == nil || (json.Unmarshal([]byte(c.sent.Body), &body) == nil &&
		!slices.ContainsFunc(p.BodySchema.Required, func(name string) bool { return body[name] == nil }))
}

// proxyRewrite leaves out the path: later plugins read variables that were cached before.
func proxyRewrite(c *context, p *conf) bool {
	maps.Copy(c.Header, p.Headers.Set)
	for _, name := range p.Headers.Remove {
		delete(c.Header, name)
	}
	c.method = cmp.Or(p.Method, c.method)
	return true
}

func ipRestriction(c *context, p *conf) bool {
	if p.Whitelist != nil {
		return inRanges(c.client, p.Whitelist)
	}
	return !inRanges(c.client, p.Blacklist)
}

func uaRestriction(c *context, p *conf) bool {
	agent := c.Header["user-agent"]
	if agent == "" {
		return p.BypassMissing
	}
	found := func(rule string) bool { return c.regex(rule).MatchString(agent) }
	if p.Allowlist != nil {
		return slices.ContainsFunc(p.Allowlist, found)
	}
	return !slices.ContainsFunc(p.Denylist, found)
}

func refererRestriction(c *context, p *conf) bool {
	url := c.regex(`^https?://([^:/?]+)`).FindStringSubmatch(c.Header["referer"])
	if url == nil {
		return p.BypassMissing
	}
	listed := func(host string) bool {
		suffix, wildcard := strings.CutPrefix(host, "*")
		return host == url[1] || (wildcard && strings.HasSuffix(url[1], suffix))
	}
	if p.Whitelist != nil {
		return slices.ContainsFunc(p.Whitelist, listed)
	}
	return !slices.ContainsFunc(p.Blacklist, listed)
}

// csrf takes every token for a forgery: no generated request has one that a data plane issued.
func csrf(c *context, _ *conf) bool {
	return c.method == http.MethodGet || c.method == http.MethodHead || c.method == http.MethodOptions
}

func consumerRestriction(c *context, p *conf) bool {
	value := c.variable(cmp.Or(p.Type, "consumer_name"))
	if value == "" || slices.Contains(p.Blacklist, value) {
		return false
	}
	if p.Whitelist != nil {
		return slices.Contains(p.Whitelist, value)
	}
	for _, allowed := range p.AllowedByMethods {
		if allowed.User == value {
			return slices.Contains(allowed.Methods, c.method)
		}
	}
	return true
}

func forwardAuth(c *context, p *conf) bool {
	var token string
	if slices.Contains(p.RequestHeaders, "x-token") {
		token = c.Header["x-token"]
	}
	return c.ask(token, p.UpstreamHeaders)
}

// htpasswdAuth follows nginx's auth_basic. The one generated user is ann, whose password is pass.
func htpasswdAuth(c *context, _ *conf) bool {
	name, password, _ := (&http.Request{Header: http.Header{"Authorization": {c.Header["authorization"]}}}).BasicAuth()
	return name == "ann" && password == "pass"
}

func opa(c *context, p *conf) bool { return c.ask(c.Header["x-token"], p.SendHeadersUpstream) }

// ask applies the policy. The headers that the plugin copies replace the client's, even if the service
// sends none.
func (c *context) ask(token string, copied []string) bool {
	role, allowed := Policy(token, c.method, c.uri, c.client)
	if slices.Contains(copied, "x-role") {
		c.Header["x-role"] = role
	}
	return allowed
}

func proxyCache(c *context, _ *conf) bool {
	c.cached = c.sent.Method == http.MethodGet || c.sent.Method == http.MethodHead
	return true
}

// count notes a limit. Its counters belong to the object that has the plugin, or to each route.
func (c *context) count(p *conf, route string, admits int) bool {
	c.limits = append(c.limits, limit{p, route, cmp.Or(c.variable(p.Key), c.client), admits})
	return true
}

func trafficSplit(c *context, p *conf) bool {
	for _, rule := range p.Rules {
		for _, m := range rule.Match {
			if c.holds(m.Vars) {
				c.Backend = rule.Upstreams[0].Upstream.backend()
				return true
			}
		}
	}
	return true
}
