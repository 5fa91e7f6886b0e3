package apisixapi_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/dataplane"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/apisixapi"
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

// counting counts the commits on a connection.
type counting struct {
	grpc.ClientConnInterface
	commits atomic.Int32
}

func (c *counting) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if method == musterv1.AdminService_Commit_FullMethodName {
		c.commits.Add(1)
	}
	return c.ClientConnInterface.Invoke(ctx, method, req, reply, opts...)
}

// Each handler stands for a server of a cluster.
func TestWrite_ConcurrentPatchesTakeTurns(t *testing.T) {
	t.Parallel()
	for servers, most := range map[int]int32{1: 100, 3: 200} {
		s := start(t)
		const upstream = "/groups/edge/apisix/admin/upstreams/u"
		s.want(201, "PUT", upstream, `{"nodes": {}}`)
		conn := &counting{ClientConnInterface: s.conn}
		var handlers []http.Handler
		for range servers {
			handlers = append(handlers, apisixapi.New(conn, nil))
		}
		var patches sync.WaitGroup
		for i := range 100 {
			patches.Go(func() {
				req := httptest.NewRequestWithContext(t.Context(), "PATCH", upstream, strings.NewReader(fmt.Sprintf(`{"nodes": {"10.0.0.%d:80": 1}}`, i)))
				req.Header.Set("X-Api-Key", "admin")
				got := httptest.NewRecorder()
				handlers[i%servers].ServeHTTP(got, req)
				if got.Code != http.StatusOK {
					t.Errorf("got %d %s", got.Code, got.Body)
				}
			})
		}
		patches.Wait()
		nodes, _ := s.want(200, "GET", upstream, "").at("/value/nodes").(map[string]any)
		t.Logf("%d servers: %d commits", servers, conn.commits.Load())
		if len(nodes) != 100 || conn.commits.Load() > most {
			t.Errorf("%d servers stored %d nodes with %d commits", servers, len(nodes), conn.commits.Load())
		}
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
	s.want(200, "PUT", "/groups/default/apisix/admin/services/second?wait=acked&wait_timeout=120", service) // only its form changes
	rejects.Store(true)
	if got := s.want(424, "PUT", "/apisix/admin/services/third?wait=acked&wait_timeout=120", service); !match("...revision 4, but 1 of 1 data planes rejected it; gw: ...no room...", got.at("/error_msg")) {
		t.Errorf("got %s", got.body)
	}
}
