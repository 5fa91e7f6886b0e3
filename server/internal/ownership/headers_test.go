package ownership_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/internal/ownership"
)

const (
	setTenant   = `proxy-rewrite: {headers: {set: {X-Tenant: acme}}}`
	otherTenant = `proxy-rewrite: {headers: {set: {X-Tenant: other}}}`
	setFrames   = `response-rewrite: {headers: {set: {X-Frame-Options: DENY}}}`
)

func ownedRule(plugins string) string {
	return `global_rules: [{id: policy, OWNED, plugins: {` + plugins + `}}]`
}

func routeWith(plugins string) string {
	return `routes: [{id: r, uri: /, plugins: {` + plugins + `}}]`
}

func TestCheck_OwnedHeaders(t *testing.T) {
	const tenant, frames = ": changes the request header X-Tenant, which global_rule/policy of the owner platform controls", ": changes the response header X-Frame-Options"
	for _, c := range []struct{ owned, others, want string }{
		{setTenant, otherTenant, "plugins.proxy-rewrite.headers" + tenant},
		{setTenant, setTenant, tenant},
		{setTenant, `proxy-rewrite: {headers: {x-TENANT: a}}`, tenant},
		{setTenant, `proxy-rewrite: {headers: {add: {x_tenant: a}}}`, tenant},
		{setTenant, `proxy-rewrite: {headers: {remove: [X-Tenant]}}`, tenant},
		{setTenant, `proxy-rewrite: {headers: {set_if_present: {X-Tenant: a}}}`, tenant},
		{setTenant, `proxy-rewrite: {regex_uri: ["^/(.*)", /], headers: {set: {X-Tenant: $1}}}`, tenant},
		{setTenant, `proxy-rewrite: {headers: {set: {X-Tenant: "$secret://vault/1/a"}}}`, tenant},
		{setTenant, `traffic-split: {rules: [{weighted_upstreams: [{}, {headers: {set: {X-Tenant: a}}}]}]}`, "rules[0].weighted_upstreams[1].headers" + tenant},
		{setTenant, `forward-auth: {upstream_headers: [X-Tenant]}`, "upstream_headers" + tenant},
		{setTenant, `auth-request: {upstream_headers: [X-Tenant]}`, tenant},
		{setTenant, `opa: {send_headers_upstream: [X-Tenant]}`, tenant},
		{setTenant, `request-id: {header_name: X-Tenant}`, tenant},
		{setTenant, `key-auth: {header: X-Tenant}`, tenant},
		{setTenant, `multi-auth: {auth_plugins: [{basic-auth: {}}, {jwt-auth: {header: X-Tenant, hide_credentials: true}}]}`, tenant},
		{setTenant, `key-auth: {header: X-Tenant, hide_credentials: false}`, ""},
		{setTenant, `proxy-rewrite: {headers: {set: {X-Copy: $http_x_tenant}}}`, ""},
		{setTenant, `proxy-rewrite: {_meta: {disable: true}, headers: {set: {X-Tenant: a}}}`, ""},
		{setTenant, `response-rewrite: {headers: {set: {X-Tenant: a}}}`, ""},
		{`proxy-rewrite: {_meta: {disable: true}, headers: {set: {X-Tenant: a}}}`, otherTenant, ""},

		{`proxy-rewrite: {headers: {remove: [X-Tenant]}}`, otherTenant, tenant},
		{`proxy-rewrite: {headers: {remove: [X-Tenant]}}`, `proxy-rewrite: {headers: {set_if_absent: {X-Tenant: a}}}`, tenant},
		{`proxy-rewrite: {headers: {remove: [X-Tenant]}}`, `proxy-rewrite: {headers: {remove: [X-Tenant]}}`, ""},
		{`proxy-rewrite: {headers: {add: {X-Tenant: a}}}`, otherTenant, tenant},
		{`proxy-rewrite: {headers: {add: {X-Tenant: a}}}`, `proxy-rewrite: {headers: {add: {X-Tenant: b}}}`, ""},
		{`proxy-rewrite: {headers: {add: {X-Tenant: a}}}`, `proxy-rewrite: {headers: {set_if_absent: {X_Tenant: b}}}`, tenant},
		{`proxy-rewrite: {headers: {set_if_absent: {X-Tenant: a}}}`, otherTenant, ""},
		{`forward-auth: {upstream_headers: [X-Tenant]}`, `forward-auth: {upstream_headers: [X-Tenant]}`, tenant},
		{`request-id: {}`, `proxy-rewrite: {headers: {remove: [X-Request-Id]}}`, "X-Request-Id"},
		{`request-id: {}`, `request-id: {}`, ""},
		{`key-auth: {}`, `proxy-rewrite: {headers: {set: {X-Consumer-Username: vip}}}`, "X-Consumer-Username"},
		{`key-auth: {}`, `basic-auth: {}`, ""},

		{setFrames, `response-rewrite: {headers: {add: ["x-frame-options: SAMEORIGIN"]}}`, frames},
		{setFrames, `response-rewrite: {headers: {remove: [X-Muster-Rule-1]}}`, frames},
		{setFrames, `traffic-split: {rules: [{weighted_upstreams: [{response_headers: {remove: [X-Frame-Options]}}]}]}`, "response_headers" + frames},
		{setFrames, `mocking: {response_headers: {X-Frame-Options: a}}`, frames},
		{setFrames, `fault-injection: {abort: {headers: {X-Frame-Options: a}}}`, frames},
		{`response-rewrite: {headers: {set: {Cache-Control: no-store}}}`, `proxy-cache: {hide_cache_headers: true}`, "hide_cache_headers: changes the response header Cache-Control"},
		{`cors: {allow_origins: "https://a.test"}`, `cors: {}`, "plugins.cors: changes the response header Access-Control-Allow-Origin"},
		{`cors: {}`, `gzip: {}, response-rewrite: {headers: {set: {Vary: Cookie}}}`, ""},
		{`limit-count: {count: 1, time_window: 1}, gzip: {}, redirect: {http_to_https: true}`, `limit-count: {count: 2, time_window: 1}, brotli: {}, redirect: {uri: /a}`, ""},
	} {
		d := change(t, ownedRule(c.owned), routeWith(c.others))
		problems := ownership.Check(ownership.Request{}, d)
		if got := summary(problems); len(problems) != min(len(c.want), 1) || !strings.Contains(got, c.want) {
			t.Errorf("%s beside %s:\ngot  %s\nwant %s", c.others, c.owned, got, c.want)
		}
		if problems := ownership.Check(ownership.Request{Owner: "security", EditsAll: true}, d); len(problems) > 0 {
			t.Errorf("%s blocks a policy: %s", c.owned, summary(problems))
		}
	}
}

func TestCheck_OwnedHeadersInEveryPlace(t *testing.T) {
	for _, place := range []string{
		`routes: [{id: a, uri: /, plugins: {%s}}]`, `services: [{id: a, plugins: {%s}}]`, `plugin_configs: [{id: a, plugins: {%s}}]`,
		`global_rules: [{id: a, plugins: {%s}}]`, `consumers: [{username: a, plugins: {%s}}]`, `consumer_groups: [{id: a, plugins: {%s}}]`,
	} {
		object, policy := fmt.Sprintf(place, otherTenant), ownedRule(setTenant)
		for _, c := range []struct {
			name    string
			history []string
			refused bool
		}{
			{"a new write", []string{policy, object}, true},
			{"another value", []string{object, policy, strings.Replace(object, "other", "third", 1)}, true},
			{"another header beside it", []string{object, policy, strings.Replace(object, "other", "other, X-Own: a", 1)}, false},
			{"another plugin beside it", []string{object, policy, fmt.Sprintf(place, otherTenant+", key-auth: {key: new}")}, false},
			{"its removal", []string{object, policy, fmt.Sprintf(place, "")}, false},
		} {
			if problems := ownership.Check(ownership.Request{}, change(t, c.history...)); (len(problems) > 0) != c.refused {
				t.Errorf("%s in %s: got %q", c.name, place, summary(problems))
			}
		}
		const listed = "global_rule/policy : these objects also change the request header X-Tenant: "
		d := change(t, object, policy)
		if got := summary(ownership.Gaps(ownership.Policy{Owner: "platform"}, d)); !strings.HasPrefix(got, listed) || !strings.HasSuffix(got, "/a") {
			t.Errorf("%s: the owner is told %q", place, got)
		}
		if problems := ownership.Check(ownership.Request{Owner: "platform"}, d); len(problems) > 0 {
			t.Errorf("%s blocks the owner: %s", place, summary(problems))
		}
	}
}

// The rules of acme precede those of the platform.
func TestCheck_AnEarlierOwnerCannotDisplaceAHeader(t *testing.T) {
	const hiddenID, ownID = `request-id: {include_in_response: false}`, "the request header x-request-id, which global_rule/policy of the owner platform controls"
	ofAcme := func(plugins string) string {
		return `global_rules: [{id: own, labels: {muster/owner: acme}, plugins: {` + plugins + `}}]`
	}
	for _, c := range []struct{ stored, owned, others, want string }{
		{"", `request-id: {}`, hiddenID, ownID},
		{"", `request-id: {}`, `request-id: {}`, ""},
		{hiddenID, `request-id: {}`, hiddenID + `, prometheus: {}`, ""},
		{"", `proxy-rewrite: {headers: {add: {X-Real-IP: a}}}`, `proxy-rewrite: {headers: {add: {X-Real-IP: b}}}`, "x-real-ip"},
		{"", `request-id: {}, proxy-rewrite: {headers: {set_if_absent: {X-Tenant: a}}}`, otherTenant, ""},
		{"", `response-rewrite: {headers: {remove: [X-A]}}`, `response-rewrite: {vars: [[status, ==, 418]], headers: {remove: [X-A]}}`, ""},
	} {
		d := change(t, ofAcme(c.stored), ownedRule(c.owned), ofAcme(c.others))
		problems := ownership.Check(ownership.Request{Owner: "acme"}, d)
		if got := summary(problems); len(problems) != min(len(c.want), 1) || !strings.Contains(got, c.want) {
			t.Errorf("%s beside %s:\ngot  %s\nwant %s", c.others, c.owned, got, c.want)
		}
		if problems := ownership.Check(ownership.Request{Owner: "acme", EditsAll: true}, d); len(problems) > 0 {
			t.Errorf("%s blocks a policy: %s", c.owned, summary(problems))
		}
	}
}

func TestGaps_OwnedHeaders(t *testing.T) {
	var routes []string
	for i := range 1000 {
		routes = append(routes, fmt.Sprintf("{id: r%03d, uri: /%[1]d, plugins: {%s}}", i, otherTenant))
	}
	for _, c := range []struct {
		name         string
		allowsCode   bool
		before, rule string
		want         string
	}{
		{"no gap", false, routeWith(setFrames), setTenant, ""},
		{"many writers", false, "routes: [" + strings.Join(routes, ", ") + "]", setTenant, "route/r019, and 980 more"},
		{"the owner's route", false, `routes: [{id: r, OWNED, uri: /, plugins: {` + otherTenant + `}}]`, setTenant, ""},
		{"new code", true, "", setFrames, "the Lua code of others can still change the headers of this owner"},
		{"stored code", false, `routes: [{id: r, uri: /, ` + late + `}]`, setTenant, "--deny-code does not stop the stored Lua code of these objects, which can change its headers: route/r"},
		{"code beside a rule without headers", true, `routes: [{id: r, uri: /, ` + late + `}]`, "prometheus: {}", ""},
	} {
		warnings := ownership.Gaps(ownership.Policy{Owner: "platform", AllowsCode: c.allowsCode}, change(t, c.before, ownedRule(c.rule)))
		if got := summary(warnings); len(warnings) != min(len(c.want), 1) || !strings.Contains(got, c.want) {
			t.Errorf("%s:\ngot  %s\nwant %s", c.name, got, c.want)
		}
	}
}
