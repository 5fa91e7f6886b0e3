package impact_test

import (
	"fmt"
	"testing"
)

func TestEvidence_ADenyListThatOnlyGrowsIsMeasured(t *testing.T) {
	for _, c := range []struct {
		plugin, before, after string
		measured              bool
	}{
		{"ip-restriction", `blacklist: [10.0.0.1]`, `blacklist: [10.0.0.2, 10.0.0.1]`, true},
		{"referer-restriction", `blacklist: [a.test]`, `blacklist: ["*.b.test", a.test]`, true},
		{"consumer-restriction", `blacklist: [ann]`, `blacklist: [bob, ann]`, true},
		{"consumer-restriction", `whitelist: [ann, bob]`, `whitelist: [ann, bob], blacklist: [bob]`, true},
		{"ua-restriction", `denylist: [bot]`, `denylist: [bot, curl]`, true},
		{"uri-blocker", `block_rules: ['\Q.php\E']`, `block_rules: ['\Q.php\E', "(?i)admin"]`, true},

		{"ip-restriction", `blacklist: [10.0.0.1, 10.0.0.2]`, `blacklist: [10.0.0.1]`, false},
		{"ip-restriction", `blacklist: [10.0.0.1]`, `blacklist: [10.0.0.2, 10.0.0.3]`, false},
		{"ip-restriction", `whitelist: [10.0.0.1]`, `whitelist: [10.0.0.1, 10.0.0.2]`, false},
		{"ip-restriction", `whitelist: [10.0.0.1]`, `blacklist: [10.0.0.2]`, false},
		{"ip-restriction", `blacklist: [10.0.0.1]`, `blacklist: [10.0.0.1, 10.0.0.2], _meta: {disable: true}`, false},
		{"referer-restriction", `blacklist: [a.test]`, `blacklist: [a.test, b.test], bypass_missing: true`, false},
		{"consumer-restriction", `blacklist: [ann]`, `blacklist: [ann, bob], type: consumer_group_id`, false},
		{"consumer-restriction", `whitelist: [ann], blacklist: [bob]`, `whitelist: [ann, eve], blacklist: [bob, cy]`, false},
		{"ua-restriction", `allowlist: [app]`, `allowlist: [app, curl]`, false},
		{"ua-restriction", `denylist: [bot]`, `denylist: [curl, bot]`, false},
		{"uri-blocker", `block_rules: ["(?i)a", b]`, `block_rules: ["(?i)a", "(?-i)c", b]`, false},
		{"uri-blocker", `block_rules: ['(?i)\Q.php']`, `block_rules: ['(?i)\Q.php', admin]`, false},
		{"uri-blocker", `block_rules: ["(?i)admin"]`, `block_rules: ["(?i)admin", "a)(b"]`, false},
		{"uri-blocker", `block_rules: [a], case_insensitive: true`, `block_rules: [a, b]`, false},
	} {
		for _, form := range []string{
			`routes: [{id: r, uri: /, plugins: {%s: {%s}}}]`, `global_rules: [{id: g, plugins: {%s: {%s}}}]`,
			`services: [{id: s, plugins: {%s: {%s}}}], routes: [{id: r, uri: /, service_id: s}]`,
		} {
			after := fmt.Sprintf(form, c.plugin, c.after)
			traffic, e := change(t, fmt.Sprintf(form, c.plugin, c.before), after).Evidence(nil)
			if (len(e.Unmeasured()) == 0) != c.measured {
				t.Errorf("%s -> %s: got %s", c.before, after, classes(e))
			}
			if !traffic.AllGuarded && len(traffic.Guarded) == 0 {
				t.Errorf("%s: the gates would not treat it as a change of guards", after)
			}
		}
	}
}

func TestEvidence_NothingMeasuresALongerDenyListOfAStreamRoute(t *testing.T) {
	const form = `stream_routes: [{id: db, server_port: 5432, upstream: {` + nodes + `}, plugins: {ip-restriction: {blacklist: [%s]}}}]`
	if _, e := change(t, fmt.Sprintf(form, "10.0.0.1"), fmt.Sprintf(form, "10.0.0.1, 10.0.0.2")).Evidence(nil); len(e.Unmeasured()) != 1 {
		t.Error(classes(e))
	}
}
