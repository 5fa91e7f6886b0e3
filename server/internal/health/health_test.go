package health_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/internal/health"
	"github.com/musterhq/muster/wire"
)

const file = `
upstreams:
- {id: pool, nodes: [{host: 10.0.1.1, port: 80}], checks: {active: {}}}
services:
- id: shop
  upstream: {nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80}], checks: {active: {}}}
  upstreams: [{name: canary, nodes: [{host: 10.0.0.3, port: 80}], checks: {active: {}}}]
  routes:
  - {id: cart, uris: [/cart]}
  - {id: slow, uris: [/slow], timeout: {connect: 1}}
  - {id: moved, uris: [/moved], plugins: {redirect: {uri: /cart}}}
  - {id: mirrored, uris: [/m], plugins: {proxy-mirror: {host: "http://copy.test"}}}
- {name: dns, upstream: {nodes: [{host: dns.test, port: 80}], checks: {active: {}}}}
- {id: plain, upstream: {nodes: [{host: 10.0.2.1, port: 80}]}, routes: [{id: breaker, uris: [/b], plugins: {api-breaker: {break_response_code: 503}}}]}
- {id: pooled, upstream_id: pool, routes: [{id: swim, uris: [/swim]}]}
- {id: idle, upstream: {nodes: []}, routes: [{id: away, uris: [/away], plugins: {redirect: {uri: /cart}}}]}
- {id: upgrade, listener_ids: [http], upstream: {nodes: []}, plugins: {redirect: {http_to_https: true}}, routes: [{id: upgrade, uris: [/u]}]}
- {id: secure, upstream: {nodes: []}, plugins: {redirect: {http_to_https: true}}, routes: [{id: secure, uris: [/s]}]}
- {id: empty, upstream: {nodes: []}, routes: [{id: void, uris: [/void]}]}
- {id: stub, upstream: {nodes: []}, routes: [{id: stub, uris: [/stub], plugins: {fault-injection: {abort: {http_status: 200}}}}]}
- id: halves
  upstream: {nodes: [{host: 10.0.3.1, port: 80}], checks: {active: {}}}
  plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: pool, weight: 1}, {weight: 1}]}]}}
  routes: [{id: half, uris: [/half]}]
listeners: [{id: http, port: 9080}]
xds_resources:
- {id: raw, resource: {"@type": type.googleapis.com/envoy.config.cluster.v3.Cluster, name: passthrough, type: ORIGINAL_DST, lb_policy: CLUSTER_PROVIDED}}
`

func sideOf(t *testing.T, text string) health.Side {
	t.Helper()
	decoded, problems := resource.DecodeFile("file", []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	commit := &musterv1.CommitCommand{Group: "g"}
	for _, r := range decoded.Resources {
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	st := state.New()
	for _, cmd := range []*musterv1.Command{
		{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Name: "g", Level: state.GroupLevel}}},
		{Command: &musterv1.Command_Commit{Commit: commit}},
	} {
		var result state.Result
		if st, result = st.Apply(cmd); result.Err != nil {
			t.Fatal(result.Err)
		}
	}
	g, _ := st.Group("g")
	compiled, _, problems := compile.Full(g.View())
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return health.Side{Group: g, Compiled: compiled}
}

// reportOf returns a complete report. Each node is `CLUSTER ADDRESS HEALTHY`; a dash stands for an absent value.
func reportOf(side health.Side, nodes ...string) health.Report {
	r := health.Report{Health: &musterv1.UpstreamHealth{}, Has: wire.NewVersion(side.Group.Epoch(), side.Group.Revision())}
	for _, text := range nodes {
		f := strings.Fields(text)
		n := &musterv1.DownNode{Cluster: f[0], Address: strings.Trim(f[1], "-"), Since: &timestamppb.Timestamp{Seconds: 1}}
		if f[2] != "-" {
			n.HealthyNodes = new(uint32(f[2][0] - '0'))
		}
		r.Health.Down = append(r.Health.Down, n)
	}
	return r
}

func word(h musterv1.Health) string { return strings.TrimPrefix(h.String(), "HEALTH_") }

func TestUnhealthy(t *testing.T) {
	side, dns := sideOf(t, file), "service/"+resource.GeneratedID("dns")
	for name, c := range map[string]struct {
		reports [][]string
		want    string
	}{
		"nothing":              {[][]string{{}}, ""},
		"one node":             {[][]string{{"service/shop 10.0.0.1:80 1"}, {"service/shop 10.0.0.2:80 1"}}, "service/shop DEGRADED 2"},
		"dead for one":         {[][]string{{"service/shop 10.0.0.1:80 1"}, {"service/shop 10.0.0.1:80 0", "service/shop 10.0.0.2:80 0"}}, "service/shop DOWN 1"},
		"older, one node":      {[][]string{{"service/shop 10.0.0.1:80 -"}}, "service/shop DEGRADED 1"},
		"older, all nodes":     {[][]string{{"service/shop 10.0.0.1:80 -", "service/shop 10.0.0.2:80 -"}}, "service/shop DOWN 1"},
		"older, former nodes":  {[][]string{{"service/shop 10.9.0.1:80 -", "service/shop 10.9.0.2:80 -"}}, "service/shop DEGRADED 1"},
		"one address of many":  {[][]string{{dns + " 10.5.0.1:80 4"}}, "service/dns DEGRADED 1"},
		"the only address":     {[][]string{{dns + " 10.5.0.1:80 0"}}, "service/dns DOWN 1"},
		"unresolved":           {[][]string{{dns + " - -"}}, "service/dns DOWN 1"},
		"a route's copy":       {[][]string{{"route/slow 10.0.0.1:80 1", "service/shop 10.0.0.1:80 1"}}, "service/shop DEGRADED 1"},
		"ejected":              {[][]string{{"route/breaker 10.0.2.1:80 0"}}, "service/plain (for route/breaker) DOWN 1"},
		"empty":                {[][]string{{"service/empty - -", "service/idle - -", "service/stub - -", "passthrough - -"}}, "service/empty DOWN 1"},
		"redirects to HTTPS":   {[][]string{{"service/upgrade - -", "service/secure - -"}}, "service/secure DOWN 1"},
		"deleted, or a mirror": {[][]string{{"service/gone 10.0.0.1:80 0", "proxy-mirror/route/mirrored/host - -"}}, ""},
		"down comes first": {
			[][]string{{"service/shop 10.0.0.1:80 1", "service/shop/" + resource.GeneratedID("shop", "canary") + " 10.0.0.3:80 0", "upstream/pool 10.0.1.1:80 0"}},
			"service/shop (canary) DOWN 1, upstream/pool DOWN 1, service/shop DEGRADED 1",
		},
	} {
		var reports []health.Report
		for _, nodes := range c.reports {
			reports = append(reports, reportOf(side, nodes...))
		}
		var got []string
		for _, u := range health.Of(health.Sides{side, side}, reports).Unhealthy() {
			got = append(got, fmt.Sprint(u.GetTitle(), " ", word(u.GetHealth()), " ", u.GetAffectedDataPlanes()))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestObject_IsHealthyOnlyByACompleteReport(t *testing.T) {
	side := sideOf(t, file)
	for name, c := range map[string]struct {
		key    string
		change func(*health.Report)
		want   string
	}{
		"checked":             {"route/cart", nil, "HEALTHY service/shop"},
		"a route's copy":      {"route/slow", nil, "HEALTHY service/shop"},
		"without checks":      {"service/plain", nil, "NOT_CHECKED service/plain"},
		"its breaker is open": {"route/breaker", nil, "DOWN service/plain"},
		"a split's target":    {"service/halves", nil, "DOWN service/halves"},
		"an unused upstream":  {"service/shop", nil, "HEALTHY service/shop"},
		"shared":              {"service/pooled", nil, "DOWN upstream/pool"},
		"shared, inherited":   {"route/swim", nil, "DOWN upstream/pool"},
		"responds itself":     {"route/moved", nil, "UNSPECIFIED"},
		"no report":           {"route/cart", func(r *health.Report) { r.Health = nil }, "UNKNOWN service/shop"},
		"cut short":           {"route/cart", func(r *health.Report) { r.Health.Omitted = 1 }, "UNKNOWN service/shop"},
		"lacks the revision":  {"route/cart", func(r *health.Report) { r.Has.Revision = 0 }, "UNKNOWN service/shop"},
		"of another epoch":    {"route/cart", func(r *health.Report) { r.Has.Epoch++ }, "UNKNOWN service/shop"},
		"refuses it":          {"route/cart", func(r *health.Report) { r.Refused = []string{"service/shop"} }, "UNKNOWN service/shop"},
		"refuses another one": {"route/cart", func(r *health.Report) { r.Refused = []string{"service/plain"} }, "HEALTHY service/shop"},
	} {
		report := reportOf(side, "upstream/pool 10.0.1.1:80 0", "route/breaker 10.0.2.1:80 0", "service/shop/"+resource.GeneratedID("shop", "canary")+" 10.0.0.3:80 0")
		if c.change != nil {
			c.change(&report)
		}
		key, _ := resource.ParseKey(c.key)
		h, source := health.Of(health.Sides{side, side}, []health.Report{report}).Object(key)
		got := word(h)
		if source != nil {
			got += " " + display.Title(source)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOf_DuringARollout(t *testing.T) {
	const service = `services: [{id: %s, upstream: {nodes: [{host: 10.0.0.1, port: 80}], checks: {active: {}}}}]`
	candidate, stable := sideOf(t, fmt.Sprintf(service, "new")), sideOf(t, fmt.Sprintf(service, "old"))
	g := health.Of(health.Sides{candidate, stable}, []health.Report{reportOf(stable, "service/old 10.0.0.1:80 0")})
	if got := g.Unhealthy(); len(got) != 1 || got[0].GetTitle() != "service/old" {
		t.Errorf("got %v, want the service that only the stable side has", got)
	}
	if h, _ := g.Object(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: "new"}); h != musterv1.Health_HEALTH_UNKNOWN {
		t.Errorf("a staged service is %s by a report from outside the cohort", h)
	}
}

func TestDescribe_MarksNodes(t *testing.T) {
	side, dns := sideOf(t, file), "service/"+resource.GeneratedID("dns")
	for node, want := range map[string]string{
		"service/shop 10.0.0.2:80 1": "HEALTHY DOWN The upstream of service/shop has nodes that are down on 1 of 2 data planes.",
		dns + " 10.5.0.1:80 1":       "UNKNOWN The upstream of service/dns has nodes that are down on 1 of 2 data planes.",
		dns + " dns.test:80 1":       "DOWN The upstream of service/dns has nodes that are down on 1 of 2 data planes.",
		dns + " 10.5.0.1:80 0":       "DOWN The upstream of service/dns has no healthy node on 1 of 2 data planes.",
	} {
		up := &musterv1.TracedUpstream{Cluster: strings.Fields(node)[0]}
		up.Nodes = side.Compiled.Nodes(side.Group.View(), up.GetCluster())
		note := health.Of(health.Sides{side, side}, []health.Report{reportOf(side, node), reportOf(side)}).Describe(up)
		var got []string
		for _, n := range up.GetNodes() {
			got = append(got, word(n.GetHealth()))
		}
		if got := strings.Join(append(got, note), " "); got != want {
			t.Errorf("%s: got %q, want %q", node, got, want)
		}
	}
}

func TestObject_FailingConnectionsOfARoutesCopyCountForItsService(t *testing.T) {
	side := sideOf(t, file)
	report := reportOf(side, "route/breaker 10.0.2.1:80 0")
	report.Health.Down[0].Reason = musterv1.DownReason_DOWN_REASON_CONNECTIONS_FAIL
	g := health.Of(health.Sides{side, side}, []health.Report{report})
	if h, _ := g.Object(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: "plain"}); h != musterv1.Health_HEALTH_DOWN {
		t.Errorf("the service is %s, although its only route cannot connect", h)
	}
}

func TestDescribe_AnUpstreamThatFollowsARegistry(t *testing.T) {
	side := sideOf(t, `upstreams:
- {id: checked, discovery_type: consul, service_name: orders, checks: {active: {}}}
- {id: plain, discovery_type: consul, service_name: orders}`)
	report := func(nodes ...string) []health.Report { return []health.Report{reportOf(side, nodes...)} }
	for name, c := range map[string]struct {
		id      string
		reports []health.Report
		want    string
	}{
		"no data plane":       {"checked", nil, "UNKNOWN"},
		"no report":           {"checked", []health.Report{{}}, "UNKNOWN"},
		"no node is down":     {"checked", report(), "HEALTHY"},
		"a node is down":      {"checked", report("upstream/checked 10.0.0.1:80 2"), "DEGRADED"},
		"all nodes are down":  {"checked", report("upstream/checked 10.0.0.1:80 0"), "DOWN"},
		"without checks":      {"plain", report(), "NOT_CHECKED"},
		"no nodes, no routes": {"plain", report("upstream/plain - -"), "DOWN"},
	} {
		g, up := health.Of(health.Sides{side, side}, c.reports), &musterv1.TracedUpstream{Cluster: "upstream/" + c.id}
		up.Nodes = side.Compiled.Nodes(side.Group.View(), up.GetCluster())
		g.Describe(up)
		h, _ := g.Object(resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: c.id})
		if word(h) != c.want || up.GetHealth() != h || len(up.GetNodes()) != 1 || up.GetNodes()[0].GetAddress() != "consul:orders" {
			t.Errorf("%s: the object is %s and the upstream %v, want %s", name, word(h), up, c.want)
		}
	}
}
