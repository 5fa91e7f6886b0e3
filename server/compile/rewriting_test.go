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
	for _, c := range []struct{ route, want string }{
		{`upstream: {nodes: [], pass_host: node}, plugins: {proxy-rewrite: {host: a.test}}`, ""},
		{up + `plugins: {proxy-rewrite: {host: a.test}}`, ""},
		{`upstream: {nodes: [], type: chash, hash_on: cookie, key: sid}`, ""},
		{`upstream: {nodes: [], type: chash, hash_on: cookie, key: sid}, plugins: {affinity-cookie: {}}`, ""},
		{`upstream: {nodes: [], type: chash, key: remote_addr}`, ""},
		{`upstream: {nodes: [], type: chash, key: query_string}`, "warned upstream.key"},
		{regex(`^/r/([\w@.]+)$`, "/$1"), ""},
		{regex(`^/é`, "/e"), ""},
		{regex(`^/r/(?i:[a-z]+)/([^/]+)/(\S*)`, "/$1"), ""},
		{regex(`^/r/([^@]+)`, "/$1"), "warned " + at + "regex_uri[0]"},
		{regex(`^/r/(\pL+)`, "/$1"), "warned " + at + "regex_uri[0]"},
		{regex(`^/r/(.*)`, "$1"), "warned " + at + "regex_uri[1]"},
		{regex(`^/r(.*)`, "$1"), ""},
		{regex(`^/r/(.*)`, "/a?b=$1"), ""},
		{up + `plugins: {proxy-rewrite: {uri: /$arg_a}}`, ""},
		{up + `plugins: {proxy-rewrite: {regex_uri: [(a), /b], headers: {X-A: $1}}}`, ""},
		{up + `plugins: {proxy-rewrite: {uri: "/a?b"}, response-rewrite: {headers: {X-A: $args}}}`, "warned " + at + "uri"},
		{up + `plugins: {proxy-rewrite: {uri: /a}, proxy-mirror: {host: "http://b.test"}}`, "warned plugins.proxy-mirror"},
		{up + `plugins: {proxy-rewrite: {host: a.test}, proxy-mirror: {host: "http://b.test"}}`, ""},
		{up + `plugins: {response-rewrite: {headers: {remove: [X_A]}}}`, ""},
		{up + `plugins: {request-id: {header_name: X_Id}}`, ""},
		{up + `plugins: {cors: {}}`, ""},
		{up + `plugins: {api-breaker: {break_response_code: 502}}`, "warned plugins.api-breaker"},
		{schema(`{properties: {a: {default: 1}}}`), ""},
		{schema(`{properties: {default: {type: string}}}`), ""},
		{schema(`{anyOf: [{properties: {a: {default: 1}}}]}`), "warned plugins.request-validation.body_schema"},
		{up + `vars: [[exact_http_x_forwarded_for, "==", b]]`, "refused vars[0][0]"},
		{up + `plugins: {proxy-rewrite: {headers: {X-A: $exact_cookie_a}}}`, "refused " + at + "headers.X-A"},
		{`plugins: {fault-injection: {abort: {http_status: 200}}}`, ""},
		{`plugins: {fault-injection: {delay: {duration: 1}}}`, "refused"},
	} {
		view, _ := newStore(t).commit(stored(t, `routes: [{id: r, uris: [/r/*], `+c.route+`}]`))
		compiled, _, problems := compile.Full(view)
		var got []string
		for _, p := range append(problems, compiled.Warnings()...) {
			got = append(got, map[bool]string{false: "refused", true: "warned"}[p.Warning], p.Path)
		}
		if strings.TrimSpace(strings.Join(got, " ")) != c.want {
			t.Errorf("%s: got %q, want %q", c.route, got, c.want)
		}
	}
}

func TestFull_KeepsRoutesWithManyCookiesOpen(t *testing.T) {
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
		view, _ := newStore(t).commit(stored(t, `routes: [{id: r, uris: [/r], upstream: {nodes: []}, `+route+`}]`))
		if compiled, _, problems := compile.Full(view); len(problems) > 0 || len(compiled.Warnings()) == 0 {
			t.Errorf("%s: got the problems %v and the warnings %v, want only warnings", route, problems, compiled.Warnings())
		}
	}
}

func TestFull_ReadsFormsAsAPISIX(t *testing.T) {
	view, _ := newStore(t).commit(stored(t, `routes: [{id: r, uris: [/r], upstream: {nodes: []}, plugins: {request-validation: {body_schema: {type: object}}}}]`))
	_, delta, _ := compile.Full(view)
	if !slices.ContainsFunc(delta.Upsert, func(r compile.Resource) bool { return strings.Contains(string(r.Body), "bare_fields") }) {
		t.Error("data planes do not get bare_fields")
	}
}
