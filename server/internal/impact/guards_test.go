package impact_test

import (
	"strings"
	"testing"
)

func TestLostGuards_AnAllowListBecomesADenyList(t *testing.T) {
	const allow, deny = "{ip-restriction: {whitelist: [10.0.0.1]}}", "{ip-restriction: {blacklist: [10.0.0.66]}}"
	for _, c := range []struct{ before, change, want string }{
		{"global_rules: " + allow, "global_rules: " + deny, "global_rule/ip-restriction no longer restricts all routes by"},
		{"global_rules: " + deny, "global_rules: " + allow, ""},
		{"routes: [{id: r, uri: /, plugins: " + allow + "}]", "routes: [{id: r, uri: /, plugins: " + deny + "}]", "route/r is no longer restricted by"},
		{"routes: [{id: r, uri: /, plugins: " + allow + "}]", "routes: [{id: r, uri: /}], global_rules: " + deny, "route/r is no longer restricted by"},
		{"routes: [{id: r, uri: /, plugins: " + allow + "}]", "routes: [{id: r, uri: /, plugins: " + deny + "}], global_rules: " + allow, ""},
		{"services: [{id: s, plugins: " + allow + "}], routes: [{id: r, uri: /, service_id: s}]", "routes: [{id: r, uri: /, service_id: s, plugins: " + deny + "}]", "route/r is no longer restricted by"},
		{"stream_routes: [{id: r, plugins: " + allow + "}]", "stream_routes: [{id: r, plugins: " + deny + "}]", "stream_route/r is no longer restricted by"},
		{"consumers: [{username: ann, plugins: " + allow + "}]", "consumers: [{username: ann, plugins: " + deny + "}]", "consumer/ann is no longer restricted by"},
		{"routes: [{id: r, uri: /, plugins: " + allow + "}]", "-route/r routes: [{id: new, uri: /, plugins: " + deny + "}]", "route/new takes the requests of a deleted route, but is not restricted by"},
	} {
		var got []string
		for _, p := range change(t, c.before, c.change).LostGuards() {
			got = append(got, p.Object.String()+" "+p.Message)
		}
		if c.want != "" {
			c.want += " the allow list of ip-restriction"
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%s, then %s:\ngot  %q\nwant %s", c.before, c.change, got, c.want)
		}
	}
}

func TestLostGuards_AnotherOwnersListIsNoReplacement(t *testing.T) {
	const deny = "plugins: {ip-restriction: {blacklist: [10.0.0.66]}}"
	const ban = "{id: ban, labels: {muster/owner: platform}, " + deny + "}"
	const objects = "global_rules: [" + ban + ", {id: own, " + deny + "}]"
	for _, c := range []struct{ before, change, want string }{
		{objects, "-global_rule/ban", "global_rule/ban"},
		{objects, "-global_rule/own", "global_rule/own"},
		{objects, "-global_rule/own global_rules: [{id: renamed, " + deny + "}]", ""},
		{objects, "global_rules: [" + strings.Replace(ban, "66", "67", 1) + "]", ""},
		{"global_rules: [" + ban + "], routes: [{id: r, uri: /, " + deny + "}]", "routes: [{id: r, uri: /}]", "route/r"},
	} {
		var got []string
		for _, p := range change(t, c.before, c.change).LostGuards() {
			got = append(got, p.Object.String())
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s, then %s: got %q, want %s", c.before, c.change, got, c.want)
		}
	}
}
