package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/test/e2e/control"
)

const wideRoute = "- {id: wide, uri: /*, plugins: {mocking: {response_status: 202, response_example: wide}}}\n"

// A new data plane that rejects a virtual host responds with 503 to its requests, until it is removed.
func TestBehaviour_RejectedVirtualHostStaysClosed(t *testing.T) {
	t.Parallel()
	const group, rejected = "rejected", `xds_resources:
- id: narrow
  resource:
    "@type": type.googleapis.com/envoy.config.route.v3.VirtualHost
    name: muster/narrow.test|
    domains: [narrow.test/*]
    routes: [{match: {safe_regex: {regex: "(a{40}){40}"}}, direct_response: {status: 401}}]
`
	s := newSiteHere(t)
	s.group(t, group)
	if _, err := s.sync(t.Context(), group, "routes:\n"+wideRoute+rejected); err != nil {
		t.Fatal(err)
	}
	planes := s.planes(t, group)
	expect := func(url string, want int) {
		t.Helper()
		for _, p := range planes {
			if err := eventually(t.Context(), time.Minute, func() error {
				if got, _, err := p.get(t.Context(), url); err != nil || got != want {
					return errors.Join(err, fmt.Errorf("status %d, want %d", got, want))
				}
				return nil
			}); err != nil {
				t.Fatalf("%s: %s: %v", p.name, url, err)
			}
		}
	}
	expect("other.test/x", http.StatusAccepted)
	expect("narrow.test/x", http.StatusServiceUnavailable)
	if _, err := s.CLI(t.Context(), "", "delete", "-g", group, "xds_resource/narrow", "--yes"); err != nil {
		t.Fatal(err)
	}
	expect("narrow.test/x", http.StatusAccepted)
}

// nearTheLimits returns a valid regular expression, often with counts or a size that translation can push
// beyond what RE2 allows.
func nearTheLimits(r *rand.Rand) string {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	regex := pick("", "^", "^/", "(?i)")
	for range 1 + r.IntN(3) {
		atom := pick(".", "a", "é", "[^/]", `\d`, `\w`, `\S`, `\pL`, "[a-z ]", "(?:ab|c)", "%", `\.`, `[^\x00-\x1f]`, `\p{Han}`, `\p{Letter}`, `[\x{4e00}-\x{9fa5}]`)
		regex += pick(atom+pick("", "*", "{2}", "{1,501}", "{1000}", "{0,1000}", "{999,}"), "(?:"+atom+"{1,31}){32}")
	}
	return regex + pick("", "$")
}

// What the server accepts, Envoy and the gateway accept.
func TestBehaviour_AcceptedExpressionsAreServed(t *testing.T) {
	t.Parallel()
	const group, rounds = "expressions", 70
	places := []string{
		`vars: [[uri, "~~", '%s']]`, `vars: [[uri, "!", "~*", '%s']]`, `vars: [[arg_a, "~~", '%s']]`, `vars: [[http_a, "~~", '%s']]`,
		`vars: [[host, "~~", '%s']]`, `vars: [[cookie_a, "~~", '%s']]`,
		`plugins: {key-auth: {_meta: {filter: [[uri, "~~", '%s']]}}}`, `plugins: {uri-blocker: {block_rules: ['%s']}}`,
		`plugins: {ua-restriction: {denylist: ['%s']}}`, `plugins: {cors: {allow_origins_by_regex: ['%s']}}`,
		`plugins: {proxy-rewrite: {regex_uri: ['%s', /b]}}`, `plugins: {redirect: {regex_uri: ['%s', /b]}}`,
	}
	for i, field := range places {
		places[i] = "- {id: r, host: a.test, uri: /r/*, upstream: {nodes: []}, " + field + "}\n"
	}
	places = append(places,
		`global_rules: [{id: g, plugins: {ua-restriction: {denylist: ['%s']}}}]`,
		`consumers: [{username: c, plugins: {ua-restriction: {denylist: ['%s']}}}]`)
	s, r := newSiteHere(t), rand.New(rand.NewPCG(testseed.Value(), 0))
	s.group(t, group)
	g := &testGroup{site: s, id: group, planes: s.planes(t, group)}
	accepted := 0
	for i := range rounds {
		field := fmt.Sprintf(places[i%len(places)], nearTheLimits(r))
		err := g.apply(t.Context(), "routes:\n"+wideRoute+field)
		switch refused, _ := errors.AsType[*control.CLIError](err); {
		case err == nil:
			accepted++
		case refused == nil || !strings.Contains(refused.Stderr, "nothing was changed"):
			t.Fatalf("%s: %v", field, err)
		}
	}
	if accepted < rounds/3 {
		t.Errorf("only %d of %d expressions were accepted", accepted, rounds)
	}
}
