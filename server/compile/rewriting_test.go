package compile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/compile"
)

func TestFull_SaysWhereRewritesAndUpstreamsDifferFromAPISIX(t *testing.T) {
	const up, at = `upstream: {nodes: []}, `, "plugins.proxy-rewrite."
	regex := func(pattern, replacement string) string {
		return up + `plugins: {proxy-rewrite: {regex_uri: ['` + pattern + `', '` + replacement + `']}}`
	}
	schema := func(s string) string { return up + `plugins: {request-validation: {body_schema: ` + s + `}}` }
	for _, c := range []struct{ route, at4, at5 string }{
		{`upstream: {nodes: [], pass_host: node}, plugins: {proxy-rewrite: {host: a.test}}`, "warned upstream.pass_host", ""},
		{up + `plugins: {proxy-rewrite: {host: a.test}}`, "", ""},
		{`upstream: {nodes: [], type: chash, hash_on: cookie, key: sid}`, "warned upstream.hash_on", ""},
		{`upstream: {nodes: [], type: chash, hash_on: cookie, key: sid}, plugins: {affinity-cookie: {}}`, "", ""},
		{`upstream: {nodes: [], type: chash, key: remote_addr}`, "", ""},
		{`upstream: {nodes: [], type: chash, key: query_string}`, "warned upstream.key", "warned upstream.key"},
		{regex(`^/r/([\w@.]+)$`, "/$1"), "warned " + at + "regex_uri[0]", ""},
		{regex(`^/é`, "/e"), "warned " + at + "regex_uri[0]", ""},
		{regex(`^/r/(?i:[a-z]+)/([^/]+)/(\S*)`, "/$1"), "", ""},
		{regex(`^/r/([^@]+)`, "/$1"), "warned " + at + "regex_uri[0]", "warned " + at + "regex_uri[0]"},
		{regex(`^/r/(\pL+)`, "/$1"), "warned " + at + "regex_uri[0]", "warned " + at + "regex_uri[0]"},
		{regex(`^/r/(.*)`, "$1"), "warned " + at + "regex_uri[1]", "warned " + at + "regex_uri[1]"},
		{regex(`^/r(.*)`, "$1"), "", ""},
		{regex(`^/r/(.*)`, "/a?b=$1"), "refused " + at + "regex_uri[1]", ""},
		{up + `plugins: {proxy-rewrite: {uri: /$arg_a}}`, "refused " + at + "uri", ""},
		{up + `plugins: {proxy-rewrite: {regex_uri: [(a), /b], headers: {X-A: $1}}}`, "refused " + at + "headers", ""},
		{up + `plugins: {proxy-rewrite: {uri: "/a?b"}, response-rewrite: {headers: {X-A: $args}}}`, "refused " + at + "uri", "warned " + at + "uri"},
		{up + `plugins: {proxy-rewrite: {uri: /a}, proxy-mirror: {host: "http://b.test"}}`, "warned plugins.proxy-mirror", "warned plugins.proxy-mirror"},
		{up + `plugins: {proxy-rewrite: {host: a.test}, proxy-mirror: {host: "http://b.test"}}`, "", ""},
		{up + `plugins: {response-rewrite: {headers: {remove: [X_A]}}}`, "warned plugins.response-rewrite.headers", ""},
		{up + `plugins: {request-id: {header_name: X_Id}}`, "warned plugins.request-id.header_name", ""},
		{up + `plugins: {cors: {}}`, "warned plugins.cors.allow_origins", ""},
		{up + `plugins: {api-breaker: {break_response_code: 502}}`, "warned plugins.api-breaker", "warned plugins.api-breaker"},
		{schema(`{properties: {a: {default: 1}}}`), "warned plugins.request-validation.body_schema", ""},
		{schema(`{properties: {default: {type: string}}}`), "", ""},
		{schema(`{anyOf: [{properties: {a: {default: 1}}}]}`), "warned plugins.request-validation.body_schema", "warned plugins.request-validation.body_schema"},
		{up + `vars: [[exact_http_x_forwarded_for, "==", b]]`, "refused vars[0][0]", "refused vars[0][0]"},
		{up + `plugins: {proxy-rewrite: {headers: {X-A: $exact_cookie_a}}}`, "refused " + at + "headers.X-A", "refused " + at + "headers.X-A"},
		{`plugins: {fault-injection: {abort: {http_status: 200}}}`, "refused", ""},
		{`plugins: {fault-injection: {delay: {duration: 1}}}`, "refused", "refused"},
	} {
		for level, want := range map[uint32]string{4: c.at4, 5: c.at5} {
			view, _ := storeOfLevel(t, level).commit(stored(t, `routes: [{id: r, uris: [/r/*], `+c.route+`}]`))
			compiled, _, problems := compile.Full(view)
			var got []string
			for _, p := range append(problems, compiled.Warnings()...) {
				got = append(got, map[bool]string{false: "refused", true: "warned"}[p.Warning], p.Path)
			}
			if strings.TrimSpace(strings.Join(got, " ")) != want {
				t.Errorf("%s at level %d: got %q, want %q", c.route, level, got, want)
			}
		}
	}
}

func TestFull_KeepsRoutesWithManyCookiesOpenAtEveryLevel(t *testing.T) {
	cookies := func(name string, n int) (list string) {
		for i := range n {
			list += fmt.Sprintf(`[cookie_%s%d, "==", x], `, name, i)
		}
		return list
	}
	filter := func(name string) string { return `_meta: {filter: [` + cookies(name, 3) + `]}` }
	for _, route := range []string{
		`vars: [` + cookies("a", 7) + `]`,
		`vars: [[OR, ` + cookies("a", 40) + `]]`,
		`plugins: {key-auth: {` + filter("a") + `}, request-id: {` + filter("b") + `}}`,
	} {
		for _, level := range []uint32{4, 5} {
			view, _ := storeOfLevel(t, level).commit(stored(t, `routes: [{id: r, uris: [/r], upstream: {nodes: []}, `+route+`}]`))
			if compiled, _, problems := compile.Full(view); len(problems) > 0 || len(compiled.Warnings()) == 0 {
				t.Errorf("%s at level %d: got the problems %v and the warnings %v, want only warnings", route, level, problems, compiled.Warnings())
			}
		}
	}
}

func TestFull_ReadsFormsAsAPISIXFromLevel5(t *testing.T) {
	for level, want := range map[uint32]bool{4: false, 5: true} {
		view, _ := storeOfLevel(t, level).commit(stored(t, `routes: [{id: r, uris: [/r], upstream: {nodes: []}, plugins: {request-validation: {body_schema: {type: object}}}}]`))
		_, delta, _ := compile.Full(view)
		if got := slices.ContainsFunc(delta.Upsert, func(r compile.Resource) bool { return strings.Contains(string(r.Body), "bare_fields") }); got != want {
			t.Errorf("level %d: data planes get bare_fields: %t", level, got)
		}
	}
}
