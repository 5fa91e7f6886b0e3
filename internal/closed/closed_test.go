package closed_test

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func object(t *testing.T, kind, fields string) *musterv1.Resource {
	t.Helper()
	r := &musterv1.Resource{}
	if err := protojson.Unmarshal(fmt.Appendf(nil, `{%q: {%s}}`, kind, fields), r); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRoute(t *testing.T) {
	first := fmt.Sprintf(`, "priority": %d`, math.MaxInt32)
	for _, c := range []struct{ name, route, service, problem, want string }{
		{"valid match", `"uris": ["/a/:id"], "methods": ["GET"], "priority": 4, "plugin_config_id": "p", "plugins": {"redirect": {}}`, ``, "", `"uris": ["/a/:id"], "methods": ["GET"], "priority": 4`},
		{"inherited match", `"uris": ["/a"], "service_id": "s"`, `"hosts": ["h.test"], "path_prefix": "/p/", "listener_ids": ["l"]`, "", `"uris": ["/p/a"], "hosts": ["h.test"], "listener_ids": ["l"]`},
		{"disabled", `"uris": ["/a"], "status": 0`, ``, "", `"uris": ["/a"], "status": 0`},
		{"no uris", ``, ``, "", `"uris": ["/*"]`},
		{"invalid uris", `"uris": ["/a/{id}", "/b/x*y", "/c//d", "/ok", "/ok", "e"]`, ``, "", `"uris": ["/a/*", "/b/x*", "/c/*", "/ok", "/e"]` + first},
		{"invalid hosts", `"uris": ["/a"], "hosts": ["a.test:80", "https://b.test/x", "x*.c.test"]`, ``, "", `"uris": ["/a"], "hosts": ["a.test", "b.test", "*.c.test"]` + first},
		{"invalid alternatives", `"uris": ["/a"], "methods": ["GET", "FETCH"], "remote_addrs": ["10.0.0.0/88"]`, ``, "", `"uris": ["/a"], "priority": 1`},
		{"invalid condition", `"uris": ["/a"], "vars": [["uri", "~~", "(?!x)"], ["arg_a", "==", "1"]]`, ``, "", `"uris": ["/a"], "vars": [["arg_a", "==", "1"]], "priority": 1`},
		{"refused condition", `"uris": ["/a"], "vars": [["arg_a", "==", "1"], ["odd", "==", "1"]]`, ``, "vars[1][0]", `"uris": ["/a"], "vars": [["arg_a", "==", "1"]], "priority": 1`},
		{"wide priority", `"uris": ["/a"], "methods": ["FETCH"], "wide_priority": 4294967296` + first, ``, "", `"uris": ["/a"], "wide_priority": 4294967297` + first},
		{"invalid alternative condition", `"uris": ["/a"], "vars": ["OR", ["uri", "~~", "(?!x)"], ["arg_a", "==", "1"]]`, ``, "", `"uris": ["/a"], "priority": 1`},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, want := object(t, "route", c.route).GetRoute(), object(t, "route", c.want).GetRoute()
			r.Id, want.Id = "r", "r"
			got := closed.Route(r, object(t, "service", c.service).GetService(), "why", resource.Problem{Path: c.problem})
			if len(got) != 1 || len(got[0].GetPlugins()) != 1 || !closed.Is(got[0].GetPlugins()) {
				t.Fatalf("got %v, want one closed route", got)
			}
			if problems := resource.Validate(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: got[0]}}); len(problems) > 0 {
				t.Error(problems)
			}
			if diff := cmp.Diff(want, got[0], protocmp.Transform(), protocmp.IgnoreFields(want, "plugins")); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
		})
	}
}

func TestRoute_UnknownHostKeepsTheOthers(t *testing.T) {
	got := closed.Route(&musterv1.Route{Id: "r", Uris: []string{"/a"}, Hosts: []string{"a.test", "${HOST}"}}, nil, "why")
	if len(got) != 2 || !slices.Equal(got[0].GetHosts(), []string{"a.test"}) || got[1].GetHosts() != nil || got[0].GetId() == got[1].GetId() {
		t.Errorf("got %v, want a route for a.test and one for any host", got)
	}
}

func TestPrefix(t *testing.T) {
	for regex, want := range map[string]string{
		`^/api/(?!public)`: "/api/*", `/api/v\d+`: "/api/v*", `/a\.b/(x|y)`: "/a.b/*", `/ab?`: "/a*", `/ab{0,1}`: "/a*", `/ab+`: "/ab*",
		`/a.b`: "/a*", `/a|/b`: "/*", `/a[|]`: "/a*", `(?i)/a`: "/*", `/?a`: "/*", `a`: "/*", ``: "/*", `/a//(`: "/a/*",
	} {
		if got := closed.Prefix(regex); got != want {
			t.Errorf("Prefix(%q) = %q, want %q", regex, got, want)
		}
	}
}

func TestObjects(t *testing.T) {
	rs := []*musterv1.Resource{
		object(t, "upstream", `"id": "u"`),
		object(t, "service", `"id": "s", "upstream_id": "u", "hosts": ["a.test"]`),
		object(t, "route", `"id": "a", "service_id": "s", "uris": ["/a"]`),
		object(t, "route", `"id": "b", "upstream": {}, "uris": ["/b"], "hosts": ["b.test"]`),
		object(t, "stream_route", `"id": "t", "server_port": 3306, "upstream_id": "u", "sni": "not a name"`),
		object(t, "consumer", `"username": "c"`),
		object(t, "credential", `"id": "k", "consumer": "c"`),
		object(t, "global_rule", `"id": "guard", "plugins": {"custom": {}}`),
		object(t, "global_rule", `"id": "log", "plugins": {"file-logger": {}}`),
		object(t, "ssl", `"id": "mtls", "snis": ["b.test"], "client": {}`),
	}
	for refused, want := range map[string]map[string]bool{ // closed, or else left out
		"route/b":           {"route/b": true},
		"upstream/u":        {"upstream/u": false, "service/s": false, "route/a": true, "stream_route/t": true},
		"consumer/c":        {"consumer/c": false, "credential/c/k": false},
		"global_rule/guard": {"global_rule/guard": false, "route/a": true, "route/b": true},
		"global_rule/log":   {"global_rule/log": false},
		"ssl/mtls":          {"ssl/mtls": false, "route/b": true},
	} {
		cause, err := resource.ParseKey(refused)
		if err != nil {
			t.Fatal(err)
		}
		kept, done := closed.Objects(rs, resource.Problems{{Object: cause}})
		got, left := map[string]bool{}, 0
		for key, action := range done {
			got[key.String()] = action.Closed
			if !action.Closed {
				left++
			}
			if action.Cause != cause {
				t.Errorf("%s: the cause of %s is %s", refused, key, action.Cause)
			}
		}
		if diff := cmp.Diff(want, got); diff != "" || len(kept) != len(rs)-left {
			t.Errorf("%s: %d objects are kept (-want +got)\n%s", refused, len(kept), diff)
		}
		for _, r := range kept {
			if problems := resource.Validate(r); done[resource.KeyOf(r)].Closed && len(problems) > 0 {
				t.Errorf("%s: %v", refused, problems)
			}
		}
	}
}
