package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// commitText commits the objects of a file to the group g.
func (n *node) commitText(text string) {
	n.t.Helper()
	file, problems := resource.DecodeFile("file", []byte(text))
	if len(problems) > 0 {
		n.t.Fatal(problems)
	}
	var changes []*musterv1.Change
	for _, r := range file.Resources {
		changes = append(changes, put(r))
	}
	n.commit("g", changes...)
}

func must[T any](t *testing.T) func(T, error) T {
	return func(value T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func TestHealth_ADeadServiceShowsEverywhere(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	n.group("g")
	n.commitText(`
global_rules: {request-id: {}}
services:
- name: till
  hosts: ["*.till.test"]
  path_prefix: /v1
  plugins: {key-auth: {}, cors: {_meta: {disable: true}}}
  upstream: {nodes: [{host: 10.0.0.1, port: 80}], checks: {active: {}}}
  routes: [{name: pay, uris: ["/pay/:card/*"], methods: [POST], plugins: {limit-count: {count: 1, time_window: 1}}}]
- {name: blog, upstream: {nodes: [{host: 10.0.0.2, port: 80}]}}
- {name: shop, upstream: {nodes: [{host: 10.0.0.3, port: 80}], checks: {active: {}}}}`)
	inspect := musterv1.NewInspectServiceClient(n.conn)
	listed := func(health ...musterv1.Health) string {
		resp := must[*musterv1.ListResourcesResponse](t)(n.admin.ListResources(n.ctx(), &musterv1.ListResourcesRequest{
			Group: "g", Kinds: []musterv1.Kind{musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE}, Order: musterv1.ListOrder_LIST_ORDER_NAME, Summaries: true,
			Health: health,
		}))
		var rows []string
		for _, r := range resp.GetResources() {
			rows = append(rows, r.GetDisplayName()+" "+strings.TrimPrefix(r.GetSummary().GetHealth().String(), "HEALTH_"))
		}
		return strings.Join(rows, ", ")
	}
	n.dataPlane("gw", "g")
	testwait.Until(t, "the data plane is connected", func() bool { return n.srv.fleet.Live("g") == 1 })
	if got := n.finding("upstreams"); got != "SEVERITY_WARNING the health of 2 upstreams is unknown: no data plane reports it" {
		t.Errorf("without a report: %s", got)
	}
	if got := listed(); got != "blog NOT_CHECKED, shop UNKNOWN, till UNKNOWN, pay UNKNOWN" {
		t.Errorf("without a report: %s", got)
	}

	n.srv.fleet.SetHealth("g", "gw", "", &musterv1.UpstreamHealth{Down: []*musterv1.DownNode{
		{Cluster: "service/" + resource.GeneratedID("till"), Address: "10.0.0.1:80", HealthyNodes: new(uint32(0)), Since: timestamppb.New(time.Now().Add(-3 * time.Hour))},
	}})
	testwait.Until(t, "the list has the report", func() bool { return listed() == "blog NOT_CHECKED, shop HEALTHY, till DOWN, pay DOWN" })
	if got := n.finding("upstreams"); got != "SEVERITY_FAILURE service/till has no healthy node on 1 of 1 data planes, for 3 hours" {
		t.Errorf("doctor: %s", got)
	}
	if got := listed(musterv1.Health_HEALTH_DOWN, musterv1.Health_HEALTH_NOT_CHECKED); got != "blog NOT_CHECKED, till DOWN, pay DOWN" {
		t.Errorf("by health: %s", got)
	}
	summaries := must[*musterv1.ListGroupSummariesResponse](t)(musterv1.NewFleetServiceClient(n.conn).ListGroupSummaries(n.ctx(), &musterv1.ListGroupSummariesRequest{}))
	if s := summaries.GetSummaries()[0]; s.GetDownUpstreams() != 1 || s.GetDegradedUpstreams() != 0 {
		t.Errorf("the summary is %v", s)
	}
	var metrics strings.Builder
	if err := n.srv.writeMetrics(&metrics); err != nil || !strings.Contains(metrics.String(), `muster_upstream_unhealthy_data_planes{group="g",state="down",upstream="service/till"} 1`) {
		t.Errorf("the metric is missing: %v", err)
	}

	key := &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: resource.GeneratedID("till", "pay")}
	described := must[*musterv1.DescribeObjectResponse](t)(inspect.DescribeObject(n.ctx(), &musterv1.DescribeObjectRequest{Group: "g", Key: key}))
	got := []string{display.Title(described.GetKey()), fmt.Sprint(described.GetSummary().GetHosts(), described.GetSummary().GetPaths()), display.Title(described.GetUses()[0])}
	for _, p := range described.GetPlugins() {
		got = append(got, strings.TrimSpace(p.GetName()+" in "+display.Title(p.GetSource())+" "+p.GetSkipped()))
	}
	got = append(got, described.GetUpstreams()[0].GetNodes()[0].GetHealth().String(), described.GetExample().GetUrl())
	want := "route/pay; [*.till.test] [/v1/pay/:card/*]; service/till; request-id in global_rule/request-id; cors in service/till it is disabled; " +
		"key-auth in service/till; limit-count in route/pay; HEALTH_DOWN; http://example.till.test/v1/pay/1/1"
	if strings.Join(got, "; ") != want {
		t.Errorf("got %q, want %q", got, want)
	}

	request := described.GetExample()
	request.Group = "g"
	trace := must[*musterv1.TraceRequestResponse](t)(inspect.TraceRequest(n.ctx(), request))
	if trace.GetRoute().GetKey().GetDisplayName() != "pay" || !strings.Contains(fmt.Sprint(trace.GetNotes()), "service/till has no healthy node") {
		t.Errorf("the trace is %v", trace)
	}
	moved := serviceOf(resource.GeneratedID("till"), 8080)
	moved.GetService().Hosts, moved.GetService().PathPrefix = nil, "/v1"
	request.Changes = []*musterv1.Change{put(moved)}
	if trace = must[*musterv1.TraceRequestResponse](t)(inspect.TraceRequest(n.ctx(), request)); trace.GetUpstreams()[0].GetHealth() != musterv1.Health_HEALTH_NOT_CHECKED {
		t.Errorf("the trace with other nodes is %v", trace)
	}
}

func TestListResources_CertificatesByExpiry(t *testing.T) {
	t.Parallel()
	n, ca := start(t, testConfig(t)), newAuthority(t)
	n.group("g")
	req := &musterv1.ListResourcesRequest{Group: "g", Kinds: []musterv1.Kind{musterv1.Kind_KIND_SSL}, Order: musterv1.ListOrder_LIST_ORDER_EXPIRY, Summaries: true}
	for _, c := range []struct {
		id    string
		hours time.Duration
		want  string
	}{{"a", 30, "a"}, {"b", 10, "ba"}, {"c", 20, "bca"}, {"b", 40, "cab"}} {
		cert, key := ca.issueFor(c.hours * time.Hour)
		n.commit("g", put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: c.id, Snis: []string{c.id + ".test"}, Cert: string(cert), Key: string(key)}}}))
		var got string
		for _, r := range must[*musterv1.ListResourcesResponse](t)(n.admin.ListResources(n.ctx(), req)).GetResources() {
			got += r.GetSummary().GetHosts()[0][:1]
			if time.Until(r.GetSummary().GetExpiresAt().AsTime()) < 9*time.Hour {
				t.Errorf("the summary is %v", r.GetSummary())
			}
		}
		if got != c.want {
			t.Errorf("after %s: got %s, want %s", c.id, got, c.want)
		}
	}
	for _, bad := range []*musterv1.ListResourcesRequest{
		{Order: musterv1.ListOrder_LIST_ORDER_EXPIRY}, {Order: 9}, {Descending: true}, {Summaries: true, Revision: 1}, {Order: musterv1.ListOrder_LIST_ORDER_NAME, PageToken: "AQEB"},
	} {
		bad.Group = "g"
		if _, err := n.admin.ListResources(n.ctx(), bad); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: %v", bad, err)
		}
	}
}
