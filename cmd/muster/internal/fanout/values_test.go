package fanout

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// Each case has the fields of a route with a placeholder, the value of V, and the fields that they stand for or a part of the error.
func TestValues_InFiles(t *testing.T) {
	const header, version = "plugins:\n  proxy-rewrite:\n    headers:\n      set:\n        X.Version: ${V}", "plugins: {proxy-rewrite: {headers: {set: {X.Version: "
	const split = "plugins:\n  traffic-split:\n    rules:\n    - weighted_upstreams:\n      - upstream:\n          nodes:\n          - "
	for _, c := range []struct{ file, value, want, problem string }{
		{file: "upstream:\n  nodes: ${V}", value: "[{host: a, port: 80}, {host: b, port: 81}]", want: "upstream: {nodes: [{host: a, port: 80}, {host: b, port: 81}]}"},
		{file: `upstream: {nodes: "${V}"}`, value: `{"a:80": 1}`, want: `upstream: {nodes: {"a:80": 1}}`},
		{file: `plugins: "${{V:=none}}"`, value: "{<<: *shared, cors: {max_age: 5}}", want: "plugins: {prometheus: {}, cors: {max_age: 5}}"},
		{file: "hosts: ${V}", value: "[]", want: "hosts: []"},
		{file: "labels: ${V}", value: `{"${V}": "${V}"}`, want: `labels: {"${V}": "${V}"}`},
		{file: "upstream: ${V}", value: "{nodes: [], retries: 010}", problem: "leading zero"},
		{file: "desc: ${V}", value: "[a]", problem: "must be a string, not a list"},
		{file: "desc: x${V}", value: "[a]", problem: "cannot be part of a text or a key"},
		{file: "desc: ${V}${V}", value: "{a: b}", problem: "cannot be part of a text or a key"},
		{file: `labels: {"${V}": a}`, value: "[a]", problem: "cannot be part of a text or a key"},
		{file: "desc: ${V}", value: `"[a, b]"`, want: `desc: "[a, b]"`},
		{file: "desc: x${V}", value: `"\nstatus: 0"`, want: `desc: "x\nstatus: 0"`},
		{file: `hosts: ["${V}"]`, value: `'a", "b'`, want: `hosts: ['a", "b']`},

		{file: `upstream: {nodes: [{host: a, port: "${V}"}]}`, value: "80", want: "upstream: {nodes: [{host: a, port: 80}]}"},
		{file: `upstream: {nodes: {"a:80": "${V}"}}`, value: `"2"`, want: `upstream: {nodes: {"a:80": 2}}`},
		{file: `priority: "${V}"`, value: "high", problem: "must be an integer"},
		{file: `priority: "${V}"`, value: `""`, problem: "must be an integer"},
		{file: `enable_websocket: "${V}"`, value: "true", want: "enable_websocket: true"},
		{file: `plugins: {limit-count: {count: "${V}", key: "${V}"}}`, value: "5", want: `plugins: {limit-count: {count: 5, key: "5"}}`},
		{file: `plugins: {cors: {_meta: {disable: "${V}"}}}`, value: "true", want: "plugins: {cors: {_meta: {disable: true}}}"},
		{file: `plugins: {multi-auth: {auth_plugins: [{key-auth: {hide_credentials: "${V}"}}]}}`, value: "true", want: "plugins: {multi-auth: {auth_plugins: [{key-auth: {hide_credentials: true}}]}}"},
		{file: split + `{host: "${V}", port: "${V}"}`, value: "80", want: split + `{host: "80", port: 80}`},

		{file: header, value: `"1.10"`, want: version + `"1.10"}}}}`},
		{file: header, value: `'007'`, want: version + `"007"}}}}`},
		{file: header, value: `"true"`, want: version + `"true"}}}}`},
		{file: header, value: `!!str 5`, want: version + `"5"}}}}`},
		{file: "desc: ${V}", value: `"null"`, want: `desc: "null"`},
		{file: "labels:\n  a: ${V}.${V}0", value: `"1"`, want: `labels: {a: "1.10"}`},
		{file: "plugins:\n  own:\n    a: ${V}", value: `"1.10"`, want: `plugins: {own: {a: "1.10"}}`},
		{file: "desc: &v ${V}\npriority: *v\nname: *v", value: `"5"`, want: `{desc: "5", priority: 5, name: "5"}`},

		// Files that released versions read keep their meaning.
		{file: header, value: "1.10", want: version + "1.1}}}}"},
		{file: "desc: v${V}", value: "0x10", want: "desc: v0x10"},
		{file: `desc: "${V}"`, value: "1.10", want: `desc: "1.10"`},
		{file: "priority: ${V}", value: `"5"`, want: "priority: 5"},
		{file: "priority: ${V}\nhosts: ${V}", value: `""`, want: "{}"},
		{file: "plugins:\n  limit-count:\n    count: ${V}", value: `"5"`, want: "plugins: {limit-count: {count: 5}}"},
		{file: "plugins:\n  own:\n    a: ${V}\n    b: '${V}'", value: `"5"`, want: `plugins: {own: {a: 5, b: "5"}}`},
		{file: split + "port: ${V}", value: `"80"`, want: split + "port: 80"},
	} {
		values, err := ParseValues([]byte("us: {V: &shared {prometheus: {}}}\neu: {V: " + c.value + "}"))
		if err != nil {
			t.Fatal(c.value, err)
		}
		lookup, _ := values.Of("eu", nil)
		file := func(fields string) []byte {
			if flow, isFlow := strings.CutPrefix(fields, "{"); isFlow {
				return []byte("routes: [{id: r, " + flow + "]")
			}
			return []byte("routes:\n- id: r\n  " + strings.ReplaceAll(fields, "\n", "\n  "))
		}
		got, problems := resource.Decoder{Plugins: plugin.Set(), Variables: lookup}.File("f", file(c.file))
		if len(problems) > 0 || c.problem != "" {
			if len(problems) == 0 || c.problem == "" || !strings.Contains(problems[0].Message, c.problem) || strings.Contains(problems[0].Hint, "quotes") {
				t.Errorf("%s with %s: got %v, want %q", c.file, c.value, problems, c.problem)
			}
			continue
		}
		want, problems := resource.DecodeFile("f", file(c.want))
		if len(problems) > 0 {
			t.Fatal(c.want, problems)
		}
		if !proto.Equal(got.Resources[0], want.Resources[0]) {
			t.Errorf("%s with %s:\ngot  %v\nwant %v", c.file, c.value, got.Resources[0], want.Resources[0])
		}
	}
}
