//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/grpcclient"
)

// below returns a site whose data planes connect to a relay.
func (s *site) below(r *control.Relay) *site {
	api := *s.API
	api.XDSAddrs = []string{r.XDSAddr}
	dev := *s.Dev
	dev.API = &api
	return &site{Dev: &dev}
}

func startRelay(t *testing.T, start func() (*control.Relay, error)) *control.Relay {
	t.Helper()
	r, err := start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.Kill()
		if t.Failed() {
			t.Logf("%s said:\n%s", r.ID, tailOf(r.Output(), 3000))
		}
	})
	return r
}

// TestRelay_ServesEveryKindOfDataPlane connects Envoys of both protocols, the embedded gateway
// and a gRPC client to a chain of two relays, and changes a service. Each must serve the
// change, and the server must show the whole tree. Then the server ends.
func TestRelay_ServesEveryKindOfDataPlane(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	a, b := startBackend(t, "a"), startBackend(t, "b")
	s := newSite(t, 0)
	dir := t.TempDir()
	region := startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, dir, "region", s.XDSAddr()) })
	local := startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, dir, "local", region.XDSAddr) })
	below := s.below(local)
	if _, err := s.commit(ctx, "default", serviceOn("shop", "shop.example.com", "/shop", a), routeOf("shop", "/*"), grpcService("health", startHealth(t, "h")), routeOf("health", "/grpc.health.v1.Health/*")); err != nil {
		t.Fatal(err)
	}
	delta := envoys[0]
	sotw := delta
	sotw.SotW, sotw.PerType = true, false
	delta.SotW, delta.PerType = false, false
	planes := []*plane{below.startEnvoy(t, "default", delta), below.startEnvoy(t, "default", sotw), below.startGateway(t, "default")}
	var calls *grpcclient.Run
	if len(clients) > 0 {
		calls = s.startClient(t, clients[0], "default", "grpc-below", "health", func(cfg *grpcclient.Config) {
			cfg.Bootstrap = strings.ReplaceAll(cfg.Bootstrap, s.XDSAddr(), local.XDSAddr)
		})
	}
	serves := func(backend string) {
		t.Helper()
		for _, p := range planes {
			if err := eventually(ctx, 30*time.Second, func() error { return p.answers(ctx, "shop.example.com/shop/x", 200) }); err != nil {
				t.Fatalf("%s: %v", p.name, err)
			}
		}
		if calls != nil {
			answered(t, calls, calls.Mark(), backend)
		}
	}
	serves("h")
	rev, err := s.commit(ctx, "default", serviceOn("shop", "shop.example.com", "/shop", b))
	if err != nil {
		t.Fatal(err)
	}
	least := len(planes)
	if calls != nil {
		least++
	}
	if err := s.wait(ctx, "default", rev, least); err != nil {
		t.Fatal(err)
	}

	out, err := s.CLI(ctx, "", "dp", "status", "-o", "json")
	if err != nil {
		t.Fatal(err)
	}
	var tree []struct {
		ID, State, Relay, Server string
		Hops                     []struct{ Relay string }
	}
	if err := json.Unmarshal([]byte(out), &tree); err != nil {
		t.Fatal(err)
	}
	if len(tree) != least {
		t.Errorf("%d data planes are seen, want %d:\n%s", len(tree), least, out)
	}
	for _, dp := range tree {
		if dp.Relay != "local" || len(dp.Hops) != 2 || dp.Hops[0].Relay != "region" || dp.State != "SYNCED" {
			t.Errorf("%s is seen as %+v", dp.ID, dp)
		}
	}
	out, err = s.CLI(ctx, "", "dp", "status")
	if err != nil || !strings.Contains(out, "region > local") {
		t.Errorf("dp status shows no way: %v\n%s", err, out)
	}

	// Without the server, and after a restart of the upper relay.
	s.Kill()
	region.Kill()
	serves("h")
	if err := region.Start(); err != nil {
		t.Fatal(err)
	}
	local.Kill()
	if err := local.Start(); err != nil {
		t.Fatal(err)
	}
	late := below.startGateway(t, "default")
	if err := eventually(ctx, 30*time.Second, func() error { return late.answers(ctx, "shop.example.com/shop/x", 200) }); err != nil {
		t.Errorf("a gateway that starts while the server is gone: %v", err)
	}
	serves("h")
}

// coldStart is how long a data plane may take to serve without any control plane.
const coldStart = 2 * time.Second

// TestRelay_ColdStartWithoutControlPlane ends everything and starts only the edge again: an
// Envoy with its agent, and an embedded gateway.
func TestRelay_ColdStartWithoutControlPlane(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	a := startBackend(t, "a")
	s := newSite(t, 0)
	dir := t.TempDir()
	revision, err := s.commit(ctx, "default", serviceOn("shop", "shop.example.com", "/shop", a), routeOf("shop", "/*"))
	if err != nil {
		t.Fatal(err)
	}
	agent := startRelay(t, func() (*control.Relay, error) {
		return control.StartAgent(muster, dir, "default", "edge-1", s.XDSAddr())
	})
	below := s.below(agent)
	envoy := envoys[0]
	envoy.SotW, envoy.PerType = false, false
	cache := t.TempDir()
	startGateway := func(t *testing.T) *plane {
		t.Helper()
		g, err := s.StartGateway("default", "alone", "--data-dir", cache)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(g.Kill)
		return &plane{name: "gateway", gate: behaviour.Gate{HTTP: g.HTTP, HTTPS: g.HTTPS}}
	}
	t.Run("with a control plane", func(t *testing.T) {
		for _, p := range []*plane{below.startEnvoy(t, "default", envoy), startGateway(t)} {
			if err := eventually(ctx, 30*time.Second, func() error { return p.answers(ctx, "shop.example.com/shop/x", 200) }); err != nil {
				t.Fatalf("%s: %v", p.name, err)
			}
		}
		// The gateway serves a revision before it is on disk, and acknowledges it afterwards.
		if err := s.wait(ctx, "default", revision, 2); err != nil {
			t.Fatal(err)
		}
	})
	s.Kill()
	agent.Kill()

	serves := func(t *testing.T, start func(t *testing.T) *plane) {
		t.Helper()
		began := time.Now()
		p := start(t)
		if err := poll(ctx, time.Minute, func() error { return p.answers(ctx, "shop.example.com/shop/x", 200) }); err != nil {
			t.Fatalf("%s: %v", p.name, err)
		}
		took := time.Since(began)
		if t.Logf("serving %v after its start", took.Round(time.Millisecond)); *timed && took > coldStart {
			t.Errorf("want %v at most", coldStart)
		}
	}
	t.Run("the gateway alone", func(t *testing.T) { serves(t, startGateway) })
	t.Run("an Envoy through its agent", func(t *testing.T) {
		serves(t, func(t *testing.T) *plane {
			if err := agent.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(agent.Kill)
			return below.startEnvoy(t, "default", envoy)
		})
	})
}

// poll is eventually with a shorter interval.
func poll(ctx context.Context, timeout time.Duration, try func() error) error {
	var err error
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline) && ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
		if err = try(); err == nil {
			return nil
		}
	}
	return err
}
