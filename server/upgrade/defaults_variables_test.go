package upgrade

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

func TestChangedDefaults_ListUnreadableVariables(t *testing.T) {
	header := func(value string) string { return `plugins: {proxy-rewrite: {headers: {set: {X-A: "` + value + `"}}}}` }
	for text, want := range map[string]string{
		"routes: [{id: r, uri: /, " + header("${cookie_a-b} ${host}") + "}]": "",
		"routes: [{id: r, uri: /, " + header("$env://A") + "}]":              "",
		"routes: [{id: r, uri: /, " + header("${http_a ?? b}") + "}]":        "responds with 503",
		"services: [{id: s, " + header("${no-such}") + "}]":                  "responds with 503",
		"plugin_configs: [{id: p, " + header("${") + "}]":                    "responds with 503",
		"global_rules: [{id: g, " + header("${}") + "}]":                     "blocks the group's revisions",
		"consumers: [{username: ann, " + header("${a b}") + "}]":             "admits no requests",

		`global_rules: [{id: g, plugins: {loki-logger: {endpoint_addrs: ["http://l.test"], log_labels: {a: "${host ?? b}"}}}}]`:                  "is served without a plugin",
		`services: [{id: s, plugins: {limit-count: {count: 1, time_window: 1, key_type: var_combination, key: "$http_a $http_b ${http_c-d}"}}}]`: "responds with 503",
	} {
		file, problems := resource.DecodeFile("case.yaml", []byte(text))
		if len(problems) > 0 {
			t.Fatal(text, problems)
		}
		var got string
		for _, o := range omissionsOf(&state.Entry{Resource: file.Resources[0]}) {
			effect, _, _ := strings.Cut(o.effect, ", because")
			got += effect
		}
		if got != want {
			t.Errorf("%s: the check lists %q, want %q", text, got, want)
		}
	}
}
