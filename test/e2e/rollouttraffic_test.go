//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// gatedShop has a route whose name differs from its id.
func gatedShop(backend *upstream.Backend) string {
	return fmt.Sprintf(`services: [{id: shop, upstream: {nodes: {%q: 1}}, routes: [{id: orders, name: "Orders, v1.2", uris: [/*]}]}]`, backend.Addr())
}

// TestRolloutTraffic_Gates stages healthy, failing and slow upstreams for one of two data planes below a relay.
func TestRolloutTraffic_Gates(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", s.XDSAddr()) }))
	stable, healthy, failing, slow := startBackend(t, "stable"), startBackend(t, "healthy"), startBackend(t, "failing"), startBackend(t, "slow")
	failingGRPC := startBackend(t, "failing-grpc")
	for backend, behaviour := range map[*upstream.Backend]upstream.Behaviour{
		failing: {Status: 500}, failingGRPC: {Headers: map[string]string{"Grpc-Status": "14"}}, slow: {Delay: 3 * time.Second},
	} {
		if err := backend.Set(behaviour); err != nil {
			t.Fatal(err)
		}
	}
	type gated struct {
		name   string
		planes []*plane
	}
	var groups []gated
	add := func(group string, start func(group string) *plane) {
		s.group(t, group)
		revision, err := s.sync(t.Context(), group, gatedShop(stable))
		if err != nil {
			t.Fatal(err)
		}
		groups = append(groups, gated{group, []*plane{start(group), start(group)}})
		if err := s.wait(t.Context(), group, revision, 2); err != nil {
			t.Fatal(err)
		}
	}
	add("gateways", func(group string) *plane { return below.startGateway(t, group) })
	for i, binary := range envoys {
		start := func(group string) *plane { return below.startEnvoy(t, group, binary) }
		add(fmt.Sprint("envoys-", i), start)
		if i == 0 {
			add(withAgents+"envoys", start)
		}
	}
	// The groups run together, as most of the time is waiting.
	var running sync.WaitGroup
	defer running.Wait()
	for _, g := range groups {
		running.Go(func() {
			t.Run(g.name, func(t *testing.T) {
				s.awaitGate(t, g.name, g.planes, healthy, "latency=off", "errors pass *")
				if _, err := s.CLI(t.Context(), "", "rollout", "abort", "-g", g.name); err != nil {
					t.Fatal(err)
				}
				s.awaitGate(t, g.name, g.planes, failing, "latency=off", "errors fail shop/Orders, v1.2")
				s.awaitGate(t, g.name, g.planes, failingGRPC, "latency=off", "errors fail shop/Orders, v1.2")
				s.awaitGate(t, g.name, g.planes, slow, "errors=off", "latency fail")
				for _, p := range g.planes {
					p.checkCountingEnded(t)
				}
			})
		})
	}
}

// awaitGate stages a backend, and sends requests until a gate has the result. One that fails must revert the rollout.
func (s *site) awaitGate(t *testing.T, group string, planes []*plane, backend *upstream.Backend, options, want string) {
	t.Helper()
	if _, err := s.CLI(t.Context(), gatedShop(backend), "apply", "-f", "-", "-g", group, "--rollout", "50%:approve;"+options); err != nil {
		t.Fatal(err)
	}
	if err := eventually(t.Context(), 3*time.Minute, func() error {
		var requests sync.WaitGroup
		for _, p := range slices.Repeat(planes, 10) {
			requests.Go(func() { _, _, _ = p.get(t.Context(), "shop.test/") })
		}
		requests.Wait()
		time.Sleep(300 * time.Millisecond)
		resp, err := s.Rollouts.GetRollout(t.Context(), &musterv1.GetRolloutRequest{Group: group})
		if err != nil {
			return err
		}
		reverted := resp.GetRollout().GetState() == musterv1.RolloutState_ROLLOUT_STATE_REVERTED
		for _, g := range resp.GetProgress().GetGates() {
			if strings.HasPrefix(g.GetName()+" "+g.GetResult()+" "+g.GetRoute(), want) && reverted == (g.GetResult() == "fail") {
				t.Log(g, resp.GetRollout().GetReason())
				return nil
			}
		}
		if reverted {
			t.Fatalf("want %q, got %v", want, resp)
		}
		return fmt.Errorf("want %q, got %v", want, resp.GetProgress().GetGates())
	}); err != nil {
		t.Fatal(err)
	}
}

// checkCountingEnded checks that an Envoy has switched its loggers off, and that no listener has changed.
func (p *plane) checkCountingEnded(t *testing.T) {
	t.Helper()
	if p.envoy == nil {
		return
	}
	if err := eventually(t.Context(), ackTimeout, func() error {
		values, err := p.envoy.Get(t.Context(), "/runtime")
		if strings.Contains(string(values), "muster_rollout.") {
			return fmt.Errorf("%s still counts: %s", p.name, values)
		}
		return err
	}); err != nil {
		t.Error(err)
	}
	if n, err := p.envoy.Sum(t.Context(), `^listener_manager\.listener_(modified|in_place_updated)$`); n != 0 || err != nil {
		t.Errorf("%s changed %d listeners: %v", p.name, n, err)
	}
}
