package relay

import (
	"crypto/tls"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	collectorv1 "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/e2e/pki"
)

// dialWithCertificate starts a relay with TLS, and connects to it as the data plane gw of a group.
func dialWithCertificate(t *testing.T, c *centre, group string) *grpc.ClientConn {
	t.Helper()
	ca, err := pki.New("traffic")
	if err != nil {
		t.Fatal(err)
	}
	own, err := ca.Leaf("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := ca.Brief("gw", time.Hour, &url.URL{Scheme: "spiffe", Host: "example.org", Path: "/group/" + group + "/node/gw"})
	pem := filepath.Join(t.TempDir(), "all.pem")
	if err := errors.Join(err, os.WriteFile(pem, []byte(own.CertPEM+ca.CertPEM+own.KeyPEM), 0o600)); err != nil {
		t.Fatal(err)
	}
	r := newRelay(t, "r", []string{c.addr()}, func(cfg *Config) {
		cfg.Insecure, cfg.TrustDomain, cfg.TLS = false, "example.org", auth.TLSFiles{CertFile: pem, KeyFile: pem, ClientCAFile: pem}
	})
	conn, err := grpc.NewClient(r.addr(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: ca.Pool(), Certificates: []tls.Certificate{leaf.TLS}})))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestTraffic_OnlyForTheGroupOfTheCertificate(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	for _, group := range []string{"mine", "other"} {
		c.group(group, nil)
		c.service(group, "a", 80)
	}
	conn := dialWithCertificate(t, c, "mine")
	report := func(group, node string, relay bool) error {
		_, err := musterv1.NewTrafficServiceClient(conn).ReportTraffic(t.Context(), &musterv1.ReportTrafficRequest{
			Node: node, Relay: relay, Traffic: &musterv1.RolloutTraffic{Group: group, Id: 1},
		})
		return err
	}
	export := func(group, node string) error {
		req := &collectorv1.ExportMetricsServiceRequest{}
		if err := protojson.Unmarshal([]byte(`{"resourceMetrics": [{
			"resource": {"attributes": [{"key": "muster.group", "value": {"stringValue": "`+group+`"}}, {"key": "muster.node", "value": {"stringValue": "`+node+`"}}]},
			"scopeMetrics": [{"metrics": [{"name": "muster_rollout.rest", "histogram": {"aggregationTemporality": 1, "dataPoints": [{"bucketCounts": [1]}]}}]}]}]}`), req); err != nil {
			t.Fatal(err)
		}
		_, err := collectorv1.NewMetricsServiceClient(conn).Export(t.Context(), req)
		return err
	}
	testwait.Until(t, "the relay accepts reports", func() bool { return report("mine", "gw", false) == nil && export("mine", "gw") == nil })
	for i, err := range []error{report("other", "gw", false), report("other", "gw", true), report("mine", "gw-2", false), export("other", "gw"), export("mine", "gw-2")} {
		if status.Code(err) != codes.PermissionDenied {
			t.Errorf("call %d: %v", i, err)
		}
	}
}

// Any data plane can call itself an agent.
func TestTraffic_AnAgentOutsideTheCohortDoesNotCountForIt(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "a", 80)
	newPlane(t, "member", "edge", []string{c.addr()}, canary)
	id := c.stage(1, stagedService())
	client := musterv1.NewTrafficServiceClient(dialWithCertificate(t, c, "edge"))
	one := []*musterv1.RouteTraffic{{Requests: 1}}
	testwait.Until(t, "the leader has a report", func() bool {
		_, _ = client.ReportTraffic(t.Context(), &musterv1.ReportTrafficRequest{
			Node: "gw", Relay: true, Traffic: &musterv1.RolloutTraffic{Group: "edge", Id: id, Cohort: one, Rest: one},
		})
		resp, _ := c.srv.Admin().GetRollout(c.as(), &musterv1.GetRolloutRequest{Group: "edge"})
		gates := resp.GetProgress().GetGates()
		if len(gates) > 0 && gates[0].GetCohortRequests() > 0 {
			t.Fatalf("counted for the cohort: %v", gates[0])
		}
		return len(gates) > 0 && gates[0].GetRestRequests() > 0
	})
}

func TestTraffic_AnAgentSpeaksOnlyForItsDataPlaneInAWatch(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	revision := c.service("edge", "a", 80)
	for _, id := range []string{"one", "two", "three"} { // none of them can count
		testwait.Until(t, "it is served", newPlane(t, id, "edge", []string{c.addr()}).at(revision))
	}
	client := musterv1.NewTrafficServiceClient(dialWithCertificate(t, c, "edge"))
	admin, err := grpc.NewClient(c.srv.AdminAddr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = admin.Close() })
	ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer key")
	testwait.Until(t, "the leader has a report", func() bool {
		_, _ = client.ReportTraffic(t.Context(), &musterv1.ReportTrafficRequest{
			Node: "gw", Relay: true, Watched: &musterv1.WatchedTraffic{Group: "edge", DataPlanes: []uint32{1, 2, 3}},
		})
		resp, _ := musterv1.NewTopServiceClient(admin).GetTraffic(ctx, &musterv1.GetTrafficRequest{Group: "edge"})
		if resp.GetCoveredDataPlanes() > 1 {
			t.Fatalf("the agent vouched for others: %v", resp)
		}
		return resp.GetCoveredDataPlanes() == 1
	})
}
