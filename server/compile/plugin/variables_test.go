package plugin

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/resource"
)

// textFields has a configuration for each field whose text can have variables. TEXT stands for one.
var textFields = []struct{ plugin, path, config string }{
	{"auth-request", "headers.X-A", `{uri: "http://a.test/", headers: {X-A: "a TEXT"}}`},
	{"auth-request", "signin", `{uri: "http://a.test/", signin: "/in?a=TEXT"}`},
	{"auth-request", "uri", `{uri: "http://a.test/?a=TEXT"}`},
	{"elasticsearch-logger", "field.index", `{endpoint_addr: "http://e.test", field: {index: "a-TEXT"}}`},
	{"fault-injection", "abort.headers.X-A", `{abort: {http_status: 403, headers: {X-A: "TEXT"}}}`},
	{"limit-conn", "key", `{policy: group, conn: 1, burst: 0, default_conn_delay: 1, key_type: var_combination, key: "$remote_addr TEXT"}`},
	{"limit-count", "key", `{count: 1, time_window: 1, key_type: var_combination, key: "$remote_addr TEXT"}`},
	{"limit-count", "rules[0].key", `{policy: group, rules: [{count: 1, time_window: 1, key: "TEXT"}]}`},
	{"limit-req", "key", `{rate: 1, burst: 0, nodelay: true, key_type: var_combination, key: "$remote_addr TEXT"}`},
	{"loki-logger", "log_labels.a", `{endpoint_addrs: ["http://l.test"], log_labels: {a: "TEXT"}}`},
	{"mocking", "response_headers.X-A", `{response_example: a, response_headers: {X-A: "TEXT"}}`},
	{"proxy-rewrite", "headers.add.X-A[1]", `{headers: {add: {X-A: [a, "TEXT"]}}}`},
	{"proxy-rewrite", "headers.set.X-A", `{headers: {set: {X-A: "Bearer TEXT"}}}`},
	{"proxy-rewrite", "headers.set_if_absent.X-A", `{headers: {set_if_absent: {X-A: "TEXT"}}}`},
	{"proxy-rewrite", "uri", `{uri: "/a/TEXT"}`},
	{"redirect", "uri", `{uri: "/a/TEXT"}`},
	{"response-rewrite", "headers.add[0]", `{headers: {add: ["X-A: TEXT"]}}`},
	{"traffic-split", "rules[0].weighted_upstreams[0].headers.set.X-A", `{rules: [{weighted_upstreams: [{headers: {set: {X-A: "TEXT"}}}]}]}`},
}

func TestFaults_BracesHoldAName(t *testing.T) {
	for _, f := range textFields {
		faults := func(text string) resource.Problems {
			refused, _ := Set().Faults(f.plugin, resource.WhereRoute, config(t, strings.Replace(f.config, "TEXT", text, 1))).Warnings()
			return refused
		}
		for _, text := range []string{"${cookie_X-Access-Token}", "${http_x-tenant}", "${arg_a.b}"} {
			if got := faults(text); len(got) > 0 {
				t.Errorf("%s.%s: %s is refused: %v", f.plugin, f.path, text, got)
			}
		}
		for _, text := range []string{"${http_a??CANARY}", "${}", "${CANARY", "${cookie_a:-CANARY}", "${{CANARY}}", "${http_${CANARY}}"} {
			if got := faults(text); len(got) != 1 || got[0].Path != f.path || strings.Contains(got[0].String(), "CANARY") {
				t.Errorf("%s.%s: %s: got %v, want one fault that does not quote it", f.plugin, f.path, text, got)
			}
		}
	}
	wholeValues := []string{FileLogger, "proxy-cache"}
	for _, p := range Set().All() {
		listed := slices.ContainsFunc(textFields, func(f struct{ plugin, path, config string }) bool { return f.plugin == p.Name })
		if (p.variables != nil || p.templates != nil) && !listed && !slices.Contains(wholeValues, p.Name) {
			t.Errorf("%s takes variables, and textFields lacks it", p.Name)
		}
	}
}

func TestExactVariables_ChangeNoText(t *testing.T) {
	for _, c := range []struct{ plugin, config, want string }{
		{"proxy-rewrite", `{headers: {A: "${cookie_a-b} $cookie_a-b"}}`, `{headers: {A: "${exact_cookie_a-b} $exact_cookie_a-b"}}`},
		{"proxy-rewrite", `{headers: {A: "${http_x-forwarded-for} ${http_x_forwarded_for-a}"}}`, `{headers: {A: "${exact_http_x-forwarded-for} ${http_x_forwarded_for-a}"}}`},
		{
			"http-logger", `{auth_header: "a$cookie_a", log_format: {a: $cookie_a-b, b: "in ${cookie_a}"}, match: [[[cookie_a, "==", $cookie_b]]]}`,
			`{auth_header: "a$cookie_a", log_format: {a: $exact_cookie_a-b, b: "in ${cookie_a}"}, match: [[[exact_cookie_a, "==", $cookie_b]]]}`,
		},
		{"loki-logger", `{headers: {A: $cookie_a}, log_labels: {a: "in ${cookie_a}"}}`, `{headers: {A: $cookie_a}, log_labels: {a: "in ${exact_cookie_a}"}}`},
		{"kafka-logger", `{key: cookie_a}`, `{key: cookie_a}`},
		{"proxy-cache", `{cache_key: [$cookie_a-b, "in $cookie_a"]}`, `{cache_key: [$exact_cookie_a-b, "in $cookie_a"]}`},
		{"auth-request", `{uri: "http://a.test/$cookie_a", upstream_headers: [$cookie_a]}`, `{uri: "http://a.test/$exact_cookie_a", upstream_headers: [$cookie_a]}`},
	} {
		got := Set().byName[c.plugin].withExactVariables(Set().config(c.plugin, resource.WhereRoute, config(t, c.config)), false)
		if want := config(t, c.want); protojson.Format(got.Struct) != protojson.Format(want) {
			t.Errorf("%s: got %v, want %v", c.plugin, got.Struct, want)
		}
	}
}

func TestOpenTelemetry_AttributesHaveTheNamesAsWritten(t *testing.T) {
	var c tracesConfig
	Set().byName[OpenTelemetry].withExactVariables(Set().config(OpenTelemetry, resource.WhereRoute, config(t, `{additional_attributes: [cookie_a]}`)), false).decode(&c)
	if tags := c.attributes(); len(tags) != 1 || tags[0].GetTag() != "cookie_a" {
		t.Errorf("got %v", tags)
	}
}
