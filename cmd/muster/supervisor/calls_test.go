package supervisor

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

func TestPoll_ReportsEnvoysOwnCalls(t *testing.T) {
	type counters struct{ errors, successes, failedFetches, fetches int }
	var current atomic.Pointer[counters] // nil without a plugin that makes calls
	var got []string
	s := withAdmin(t, Config{ReportDependency: func(kind, address string, err error) {
		got = append(got, fmt.Sprint(kind, " ", address, " ", err == nil))
	}}, func(w http.ResponseWriter, r *http.Request) {
		switch c := current.Load(); {
		case c == nil:
		case r.URL.Path == "/stats":
			fmt.Fprintf(w, "http.http.jwt_authn.jwks_fetch_failed: %d\nhttp.http.jwt_authn.jwks_fetch_success: %d\n", c.failedFetches, c.fetches)
		default:
			fmt.Fprintf(w, `callout/https://id.test::added_via_api::true
callout/https://id.test::[::1]:443::rq_error::%d
callout/https://id.test::[::1]:443::rq_success::0
callout/https://id.test::10.0.0.1:443::rq_error::0
callout/https://id.test::10.0.0.1:443::rq_success::%d
service/a::added_via_api::true
service/a::10.0.0.2:80::rq_error::7
`, c.errors, c.successes)
		}
	})
	const call, keys = "envoy-call https://id.test ", "openid-connect keys "
	var before outcomes
	for _, step := range []struct {
		name string
		now  *counters
		want string
	}{
		{"healthy", &counters{0, 1, 0, 1}, call + "true, " + keys + "true"},
		{"no calls", &counters{0, 1, 0, 1}, ""},
		{"an outage", &counters{3, 1, 3, 1}, call + "false, " + keys + "false"},
		{"no calls after it", &counters{3, 1, 3, 1}, ""},
		{"its end", &counters{4, 2, 4, 2}, call + "false, " + keys + "false"},
		{"no calls after the end", &counters{4, 2, 4, 2}, call + "true, " + keys + "true"},
		{"404 for the keys", &counters{4, 3, 5, 2}, call + "true, " + keys + "false"},
		{"a new Envoy", &counters{0, 1, 0, 1}, call + "true, " + keys + "true"},
		{"the plugin is removed", nil, call + "true, " + keys + "true"},
	} {
		current.Store(step.now)
		got = nil
		if _, err := s.poll(t.Context(), &before); err != nil {
			t.Fatal(err)
		}
		if slices.Sort(got); strings.Join(got, ", ") != step.want {
			t.Errorf("%s: %q, want %q", step.name, got, step.want)
		}
	}
}
