package apisixapi_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/dataplane"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// concurrently calls f with 0 to n-1, ten at a time, as adc does.
func concurrently(n int, f func(i int)) {
	var workers sync.WaitGroup
	for first := range 10 {
		workers.Go(func() {
			for i := first; i < n; i += 10 {
				f(i)
			}
		})
	}
	workers.Wait()
}

func TestWrite_ConcurrentChangesOfOneServiceAreAllKept(t *testing.T) {
	t.Parallel()
	s := start(t)
	const service = "/apisix/admin/services/s"
	s.want(201, "PUT", service, `{"upstream": {"nodes": {"10.0.1.1:80": 1}}}`)
	concurrently(10, func(i int) {
		s.want(201, "PUT", fmt.Sprintf("%s/upstreams/u%d", service, i), `{"nodes": []}`)
		s.want(200, "PATCH", service, fmt.Sprintf(`{"upstream": {"nodes": {"10.0.0.%d:80": 1}}}`, i))
	})
	got := s.want(200, "GET", service, "")
	upstreams, _ := got.at("/value/upstreams").([]any)
	nodes, _ := got.at("/value/upstream/nodes").([]any)
	if len(upstreams) != 10 || len(nodes) != 11 {
		t.Errorf("want 10 upstreams and 11 nodes in %s", got.body)
	}

	var won atomic.Int32
	concurrently(10, func(i int) {
		switch r := s.do("PATCH", service, fmt.Sprintf(`{"desc": "%d"}`, i), http.Header{"If-Match": {got.header.Get("ETag")}}); r.status {
		case http.StatusOK:
			won.Add(1)
		case http.StatusPreconditionFailed:
		default:
			t.Errorf("got %d %s", r.status, r.body)
		}
	})
	if won.Load() != 1 {
		t.Errorf("%d writes with the same If-Match succeeded", won.Load())
	}
}

func TestWrite_OneRollbackUndoesASyncThatOverflowsTheHistory(t *testing.T) {
	t.Parallel()
	s := start(t)
	_, err := s.admin.UpdateGroup(s.asAdmin(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "edge", HistoryLimit: 12}, UpdateMask: []string{"history_limit"}})
	must(t, err)
	const services, n = "/apisix/admin/services?gateway_group_id=edge", 30
	run := func(status, port int) {
		s.want(200, "GET", services, "")
		concurrently(n, func(i int) {
			s.want(status, "PUT", services, fmt.Sprintf(`{"id": "s%d", "upstream": {"nodes": {"10.0.0.1:%d": 1}}}`, i, port))
		})
	}
	run(201, 80)
	run(200, 81)

	history, err := s.admin.ListRevisions(s.asAdmin(), &musterv1.ListRevisionsRequest{Group: "edge", Limit: 1})
	must(t, err)
	if newest := history.GetRevisions()[0]; newest.GetMessage() != "Admin API, in a series after r30" || newest.GetAuthor() != "ann" {
		t.Errorf("the newest revision is %v", newest)
	}
	_, err = s.admin.Rollback(s.asAdmin(), &musterv1.RollbackRequest{Group: "edge", ToRevision: n})
	must(t, err)
	if now := string(s.want(200, "GET", services, "").body); strings.Count(now, `"port":80,`) != n {
		t.Errorf("after the rollback: %s", now)
	}
}

func TestWrite_QuotasAndManagersApply(t *testing.T) {
	t.Parallel()
	s := start(t)
	_, err := s.access.SetQuota(s.asAdmin(), &musterv1.SetQuotaRequest{Group: "default", Quota: &musterv1.Quota{Objects: new(uint64(1))}})
	must(t, err)
	s.want(201, "PUT", "/apisix/admin/consumers/a", "{}")
	s.want(429, "PUT", "/apisix/admin/consumers/b", "{}")

	s.want(201, "PUT", "/api/gateway_groups/k8s", `{"type": "api7_ingress_controller"}`)
	const consumer = "/apisix/admin/consumers/a?gateway_group_id=k8s"
	s.want(201, "PUT", consumer, "{}")
	_, err = s.admin.UpdateGroup(s.asAdmin(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "k8s", ManagedBy: new("robot")}, UpdateMask: []string{"managed_by"}})
	must(t, err)
	if got := s.want(409, "DELETE", consumer, ""); !match("...--managed-by manual...", got.at("/error_msg")) {
		t.Errorf("got %s", got.body)
	}
	s.want(200, "GET", consumer, "")
}

func TestWrite_WaitsForTheDataPlanes(t *testing.T) {
	t.Parallel()
	s := start(t)
	const service = `{"upstream": {"nodes": {"10.0.0.1:80": 1}}}`
	s.want(201, "PUT", "/apisix/admin/services/first", service)
	var rejects atomic.Bool
	var applied atomic.Uint64
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		_ = dataplane.Subscribe(ctx, dataplane.Config{ // the assertions below fail if it ends early
			Servers: []string{s.XDSAddr().String()}, Insecure: true, Group: "default", NodeID: "gw", TypeURLs: []string{dataplane.ClusterType},
			Logger: slog.New(slog.DiscardHandler),
			Handler: dataplane.HandlerFunc(func(_ context.Context, u *dataplane.Update) error {
				if rejects.Load() {
					return errors.New("no room")
				}
				applied.Store(u.Revision)
				return nil
			}),
		})
	})
	s.until(func() bool {
		return s.do("GET", "/api/gateway_groups/default/instances", "", nil).at("/list/0/status") == "Healthy"
	})
	s.checkAgainstDocument(s.want(200, "GET", "/api/gateway_groups/default/instances", ""))

	s.want(201, "PUT", "/apisix/admin/services/second?wait=acked&wait_timeout=120", service)
	if applied.Load() != 2 {
		t.Errorf("the response came while the data plane had revision %d", applied.Load())
	}
	rejects.Store(true)
	if got := s.want(424, "PUT", "/apisix/admin/services/third?wait=acked&wait_timeout=120", service); !match("...revision 3, but 1 of 1 data planes rejected it; gw: ...no room...", got.at("/error_msg")) {
		t.Errorf("got %s", got.body)
	}
}
