package compile_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestNext_ReportsWhatDiffersFromAPISIXAtTheField(t *testing.T) {
	const silent, warned, refused = "silent", "warned", "refused"
	route := func(fields string) string {
		return `routes: [{id: r, uri: /a, upstream: {nodes: {"10.0.0.1:80": 1}}, ` + fields + `}]`
	}
	filter := func(plugin, condition string) string {
		return route(`plugins: {` + plugin + `: {_meta: {filter: [` + condition + `]}}}`)
	}
	for name, c := range map[string]struct{ file, path, want string }{
		"X-Forwarded-For in vars":     {route(`vars: [[http_X-Forwarded-For, "==", 192.0.2.7]]`), "vars[0]", silent},
		"X-Forwarded-For in a filter": {filter("key-auth", `[http_x_forwarded_for, "~=", 192.0.2.7]`), "plugins.key-auth._meta.filter[0]", silent},
		"X-Forwarded-For as a key":    {route(`plugins: {limit-count: {count: 1, time_window: 1, key: http_x_forwarded_for}}`), "plugins.limit-count.key", silent},
		"X-Forwarded-For in a log":    {route(`plugins: {tcp-logger: {host: a.test, port: 1, log_format: {a: $http_x_forwarded_for}}}`), "plugins.tcp-logger.log_format.a", silent},
		"a cookie in a header":        {route(`plugins: {proxy-rewrite: {headers: {a: "x${cookie_a}"}}}`), "plugins.proxy-rewrite.headers.a", silent},
		"a text like a cookie":        {route(`plugins: {proxy-rewrite: {headers: {a: cookie_a}}}`), "", silent},
		"a cookie in vars":            {route(`vars: [[cookie_a, "==", b]]`), "vars[0]", silent},
		"Transfer-Encoding":           {route(`vars: [[http_transfer_encoding, "==", chunked]]`), "vars[0]", silent},
		"TRACE":                       {route(`methods: [GET, TRACE]`), "methods", silent},
		"numbers in a list":           {route(`vars: [[arg_a, in, ["1", 2]]]`), "vars[0]", warned},
		"numbers that exempt":         {filter("key-auth", `[http_x_id, "!", in, [1, 2]]`), "plugins.key-auth._meta.filter[0]", refused},
		"a boolean that exempts":      {filter("key-auth", `[OR, [arg_a, "~=", true], [arg_b, "==", c]]`), "plugins.key-auth._meta.filter[0][1]", refused},
		"numbers without a guard":     {filter("request-id", `[http_x_id, in, [1]]`), "plugins.request-id._meta.filter[0]", warned},
		"a number that is equal":      {filter("key-auth", `[http_x_id, "==", 1]`), "", silent},
		"a hop-by-hop header":         {route(`vars: [[http_connection, "~*", upgrade]]`), "vars[0]", refused},
		"a header of the gateway":     {route(`vars: [[http_x_consumer_username, "==", ann]]`), "vars[0]", refused},
		"a priority without weight":   {`routes: [{id: r, uri: /a, upstream: {nodes: [{host: a, weight: 0}, {host: b, priority: -1}]}}]`, "upstream.nodes", warned},
		"a node without weight":       {`routes: [{id: r, uri: /a, upstream: {nodes: [{host: a, weight: 0}, {host: b}]}}]`, "", silent},
		"http_host":                   {route(`vars: [[http_host, "==", a.test]]`), "vars[0]", warned},
		"a host with capitals":        {route(`vars: [[host, in, [a.test, B.test]]]`), "vars[0]", warned},
		"a host":                      {route(`vars: [[host, "~~", '^\D+$']]`), "", silent},
	} {
		t.Run(name, func(t *testing.T) {
			compiled, problems := nextWith(newStore(t), compile.Empty(), c.file)
			got, all := silent, slices.Concat(problems, compiled.Warnings())
			if len(problems) > 0 {
				got = refused
			} else if len(all) > 0 {
				got = warned
			}
			if got != c.want || slices.ContainsFunc(all, func(p resource.Problem) bool { return p.Path != c.path }) {
				t.Errorf("%s, want %s at %s: %v", got, c.want, c.path, all)
			}
			if closed := closedObjects(compiled); len(closed) > 0 {
				t.Errorf("%v respond with 503", closed)
			}
		})
	}
}

func TestNext_RefusesRecursiveRealIPInAGlobalRule(t *testing.T) {
	for config, refused := range map[string]bool{
		`source: http_x_forwarded_for, trusted_addresses: [10.0.0.0/8]`: true,
		`source: http_x_real_ip, trusted_addresses: [10.0.0.0/8]`:       false,
		`source: http_x_forwarded_for, trusted_addresses: [0.0.0.0/0]`:  true,
	} {
		_, problems := nextWith(newStore(t), compile.Empty(), `global_rules: {real-ip: {recursive: true, `+config+`}}`)
		if got := len(problems) == 1 && strings.HasSuffix(problems[0].Path, ".recursive"); got != refused || (!refused && len(problems) > 0) {
			t.Errorf("%s: %v", config, problems)
		}
	}
}
