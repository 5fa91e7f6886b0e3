package supervisor

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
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
		slices.Sort(got)
		if strings.Join(got, ", ") != step.want {
			t.Errorf("%s: %q, want %q", step.name, got, step.want)
		}
	}
}

func TestKeyFetches_AreReadOnlyForAGroupWithKeySets(t *testing.T) {
	remote := &jwtv3.JwtProvider{JwksSourceSpecifier: &jwtv3.JwtProvider_RemoteJwks{RemoteJwks: &jwtv3.RemoteJwks{HttpUri: &corev3.HttpUri{
		HttpUpstreamType: &corev3.HttpUri_Cluster{Cluster: wire.CalloutPrefix + "https://id.test"},
	}}}}
	var group *snapshot.Snapshot
	var reads atomic.Int32
	s := withAdmin(t, Config{Served: func() (*snapshot.Snapshot, bool) { return group, false }}, func(http.ResponseWriter, *http.Request) { reads.Add(1) })
	for _, step := range []struct {
		provider *jwtv3.JwtProvider
		want     int32
	}{{&jwtv3.JwtProvider{}, 0}, {remote, 1}, {&jwtv3.JwtProvider{}, 0}} {
		config, err := anypb.New(&jwtv3.JwtAuthentication{Providers: map[string]*jwtv3.JwtProvider{"p": step.provider}})
		if err != nil {
			t.Fatal(err)
		}
		group = with(t, group, wire.ExtensionConfigType, "tokens", &corev3.TypedExtensionConfig{TypedConfig: config})
		if err := s.addKeyFetches(t.Context(), outcomes{}, nil); err != nil || reads.Swap(0) != step.want {
			t.Errorf("provider %v: error %v, or not %d reads", step.provider, err, step.want)
		}
	}
}
