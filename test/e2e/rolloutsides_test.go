//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/grpcclient"
)

// stage starts a rollout in the group default.
func (s *site) stage(t *testing.T, plan string, changes ...*musterv1.Change) uint64 {
	t.Helper()
	resp, err := s.Admin.Commit(t.Context(), &musterv1.CommitRequest{Group: "default", Rollout: plan, Changes: changes})
	if err != nil {
		t.Fatal(err)
	}
	return resp.GetRollout()
}

// awaitSynced waits until n data planes of the group default are synced, and returns them.
func (s *site) awaitSynced(t *testing.T, n int) (planes []*musterv1.DataPlane) {
	t.Helper()
	if err := eventually(t.Context(), 2*ackTimeout, func() error {
		resp, err := s.Fleet.ListDataPlanes(t.Context(), &musterv1.ListDataPlanesRequest{Group: "default"})
		planes = slices.DeleteFunc(slices.Clone(resp.GetDataPlanes()), func(dp *musterv1.DataPlane) bool {
			return dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
		})
		if err == nil && len(planes) != n {
			err = fmt.Errorf("%d are synced, want %d: %v", len(planes), n, resp)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return planes
}

// awaitBackend waits until the data planes route shop.example.com to a backend.
func awaitBackend(t *testing.T, backend string, planes ...*plane) {
	t.Helper()
	for _, p := range planes {
		if err := eventually(t.Context(), ackTimeout, func() error { return p.answeredBy(t.Context(), "shop.example.com/shop/x", backend) }); err != nil {
			t.Fatalf("%s: %v", p.id, err)
		}
	}
}

// Envoys of both protocols, one below a relay, change sides by an abort, by a revert after
// a refusal, and by the end of a rollout, but not by a restart of the server. No listener is drained.
func TestRolloutSides_Envoys(t *testing.T) {
	t.Parallel()
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	ctx := t.Context()
	a, b := startBackend(t, "a"), startBackend(t, "b")
	s := newSite(t, 0)
	dir := t.TempDir()
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, dir, "region", s.XDSAddr()) }))
	if _, err := s.commit(ctx, "default", serviceOn("shop", "shop.example.com", "/shop", a), routeOf("shop", "/*")); err != nil {
		t.Fatal(err)
	}
	delta, sotw := envoys[0], envoys[0]
	delta.SotW, delta.PerType, sotw.SotW, sotw.PerType = false, false, true, false
	cohort := []*plane{
		below.startEnvoyAt(t, "default", delta, "127.0.0.1", "--label", "tier=canary"),
		s.startEnvoyAt(t, "default", sotw, "127.0.0.1", "--label", "tier=canary", "--label", "zone=b"),
	}
	rest := s.startEnvoy(t, "default", delta)
	all := append([]*plane{rest}, cohort...)
	const plan = "tier=canary:approve;quiet=proceed,lost=100%"
	onB := serviceOn("shop", "shop.example.com", "/shop", b)
	cli := func(args ...string) {
		t.Helper()
		if _, err := s.CLI(ctx, "", args...); err != nil {
			t.Fatal(err)
		}
	}
	s.awaitSynced(t, 3)

	s.stage(t, plan, onB, serviceOn("new", "new.example.com", "/new", b), routeOf("new", "/*"))
	awaitBackend(t, "b", cohort...)
	s.awaitSynced(t, 3)
	awaitBackend(t, "a", rest)
	for p, want := range map[*plane]uint32{rest: 2, cohort[0]: 3} { // with the echo service
		shown, err := s.Inspect.GetDataPlane(ctx, &musterv1.GetDataPlaneRequest{Group: "default", Id: p.id})
		if n := shown.GetObjects(); err != nil || len(n) == 0 || n[0].GetExpected() != want || n[0].GetAcknowledged() != want || shown.GetPendingTotal() != 0 {
			t.Errorf("%s is shown as %v, %v; want %d objects of each kind", p.id, shown, err, want)
		}
	}
	s.awaitOutput(t, "candidate of rollout", "trace", "http://shop.example.com/shop/x")
	s.awaitOutput(t, "Result: forwarded…candidate of rollout", "trace", "http://new.example.com/new/x")
	s.awaitOutput(t, "Result: 404…stable side of rollout", "trace", "http://new.example.com/new/x", "--stable")
	s.awaitOutput(t, "in the cohort, so it gets the candidate", "dp", "show", cohort[0].id)
	s.awaitOutput(t, "outside the cohort", "dp", "show", rest.id)
	cli("rollout", "abort")
	awaitBackend(t, "a", all...)
	s.awaitSynced(t, 3)

	id := s.stage(t, plan, onB, refused("bad"))
	s.awaitOutput(t, "refused xds_resource/bad", "rollout", "status")
	s.awaitSynced(t, 3)
	awaitBackend(t, "a", all...)
	if n, err := rest.envoy.Sum(ctx, `^cluster_manager\.cds\.update_rejected$`); err != nil || n != 0 {
		t.Errorf("rollout %d: the Envoy outside the cohort rejected %v updates; %v", id, n, err)
	}

	s.stage(t, plan, onB)
	awaitBackend(t, "b", cohort...)
	s.Kill()
	if err := s.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	s.awaitSynced(t, 3)
	awaitBackend(t, "b", cohort...)
	awaitBackend(t, "a", rest)
	cli("rollout", "approve")
	awaitBackend(t, "b", all...)
	for _, p := range all {
		if n, err := p.envoy.Sum(ctx, `^listener_manager\.listener_(modified|removed|in_place_updated)$`); err != nil || n != 0 {
			t.Errorf("%s changed its listeners %v times; %v", p.id, n, err)
		}
	}
}

func TestRolloutSides_GRPC(t *testing.T) {
	t.Parallel()
	if len(clients) == 0 {
		t.Skip("there is no gRPC client")
	}
	s := newSite(t, 0)
	if _, err := s.commit(t.Context(), "default", grpcService("health", startHealth(t, "old")), routeOf("health", "/grpc.health.v1.Health/*")); err != nil {
		t.Fatal(err)
	}
	bootstrap, err := s.CLI(t.Context(), "", "bootstrap", "grpc", "--group", "default", "--node-id", "canary", "--servers", s.XDSAddr(), "--label", "tier=canary")
	if err != nil {
		t.Fatal(err)
	}
	canary := s.startClient(t, clients[0], "default", "canary", "health", func(cfg *grpcclient.Config) { cfg.Bootstrap = bootstrap })
	other := s.startClient(t, clients[0], "default", "other", "health", nil)
	answered(t, canary, canary.Mark(), "old")
	s.awaitSynced(t, 2)
	s.stage(t, "tier=canary:approve", grpcService("health", startHealth(t, "new")))
	answered(t, canary, canary.Mark(), "new")
	s.awaitSynced(t, 2)
	answered(t, other, other.Mark(), "old")
	if _, err := s.CLI(t.Context(), "", "rollout", "abort"); err != nil {
		t.Fatal(err)
	}
	answered(t, canary, canary.Mark(), "old")
}
