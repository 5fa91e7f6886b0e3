//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// withBootstrapsOf returns the site with the command line of another program, which then writes the bootstraps.
func (s *site) withBootstrapsOf(binary string) *site {
	api := *s.API
	api.Binary = binary
	return &site{Dev: &control.Dev{API: &api}}
}

// TestUpgrade_RolloutOverTLS runs rollouts in a group with many certificates, on Envoys with the internal
// listener and on one whose bootstrap predates it. Every request uses a connection from before the first rollout.
func TestUpgrade_RolloutOverTLS(t *testing.T) {
	const group, plan = "shop", "tier=canary:approve,100%:approve;latency=off,requests=10"
	old, d, s := released(t, "4413781"), &deployment{t: t}, newSiteHere(t)
	d.api = s.API
	s.group(t, group)
	s.addCertificates(t, 20)
	config := func(backend *upstream.Backend) string {
		return fmt.Sprintf("routes: [{id: all, uri: /*, upstream: {nodes: {%q: 1}}, plugins: {proxy-rewrite: {headers: {set: {X-Side: %s}}}}}]\n", backend.Addr(), backend.Name())
	}
	a, b := startBackend(t, "a"), startBackend(t, "b")
	revision, err := s.sync(t.Context(), group, config(a))
	d.check(err)
	planes := []*plane{
		s.startEnvoyAt(t, group, envoys[0], "127.0.0.1", "--label", "tier=canary"),
		s.startEnvoy(t, group, envoys[0]),
		s.withBootstrapsOf(old).startEnvoy(t, group, envoys[0]),
	}
	d.check(s.wait(t.Context(), group, revision, len(planes)))
	open := make([]*tlsClient, len(planes))
	for i, p := range planes {
		d.check(p.settled(t.Context()))
		d.await(p.id+" accepts TLS", func() (err error) {
			open[i], err = dialTLS(t, "127.0.0.1", p.gate.HTTPS, "further-7.test")
			return err
		})
	}
	sides := func() (got string) {
		for _, c := range open {
			status, h := c.get(t, "further-7.test", "/")
			if status != http.StatusOK {
				t.Fatalf("%s: status %d", c.RemoteAddr(), status)
			}
			got += h["x-side"]
		}
		return got
	}
	serve := func(want string) {
		t.Helper()
		d.await("the Envoys serve "+want, func() error { got := sides(); return unless(got == want, got) })
	}
	serve("aaa")
	d.run(config(b), "apply", "-f", "-", "-g", group, "--rollout", plan)
	serve("baa")
	d.await("the gates have counted both sides", func() error {
		sides()
		resp, err := s.Rollouts.GetRollout(t.Context(), &musterv1.GetRolloutRequest{Group: group})
		d.check(err)
		return unless(slices.ContainsFunc(resp.GetProgress().GetGates(), func(g *musterv1.RolloutGate) bool { return g.GetResult() == "pass" }), resp.String())
	})
	d.run("", "rollout", "approve", "-g", group)
	serve("bbb")
	d.run("", "rollout", "abort", "-g", group)
	serve("aaa")
	for _, p := range planes {
		p.checkCountingEnded(t)
	}

	// A staged certificate changes the listener, but not the filter chains of the others.
	hasCertificate := func(want ...bool) {
		t.Helper()
		for i, p := range planes {
			d.await(fmt.Sprintf("%s has the staged certificate: %t", p.id, want[i]), func() error {
				c, err := dialTLS(t, "127.0.0.1", p.gate.HTTPS, "staged.test")
				if err == nil {
					_ = c.Close()
				}
				return unless(want[i] == (err == nil), fmt.Sprint(err))
			})
		}
	}
	for _, end := range []struct {
		action, sides string
		kept          bool
	}{{"abort", "aaa", false}, {"approve", "bbb", true}} {
		d.run(config(b)+sslsNamed(t, "staged"), "apply", "-f", "-", "-g", group, "--rollout", "tier=canary:approve")
		serve("baa")
		hasCertificate(true, false, false)
		d.run("", "rollout", end.action, "-g", group)
		hasCertificate(end.kept, end.kept, end.kept)
		serve(end.sides)
	}
	for _, p := range planes {
		if n, err := p.envoy.Sum(t.Context(), `^listener_manager\.total_listeners_draining$|\.downstream_cx_drain_close$`); n != 0 || err != nil {
			t.Errorf("%s drained %d listeners and connections: %v", p.id, n, err)
		}
	}
}

// An Envoy with the runtime layer and stats sink of rollouts starts without a server, and works with one of 4413781.
func TestUpgrade_RolloutBootstrapWithAnOlderServer(t *testing.T) {
	old := &site{Dev: devOf(t, released(t, "4413781"))}
	a, b := startBackend(t, "a"), startBackend(t, "b")
	if _, err := old.commit(t.Context(), "default", serviceOn("shop", "shop.example.com", "/shop", a), routeOf("shop", "/*")); err != nil {
		t.Fatal(err)
	}
	old.Kill()
	delta, sotw, perType := envoys[0], envoys[0], envoys[0]
	sotw.SotW, perType.PerType = true, true
	current := old.withBootstrapsOf(muster)
	planes := []*plane{current.startEnvoy(t, "default", delta), current.startEnvoy(t, "default", sotw), current.startEnvoy(t, "default", perType)}
	if err := old.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	planes = append(planes, current.startEnvoy(t, "default", delta))
	awaitBackend(t, "a", planes...)
	revision, err := old.commit(t.Context(), "default", serviceOn("shop", "shop.example.com", "/shop", b))
	if err != nil {
		t.Fatal(err)
	}
	awaitBackend(t, "b", planes...)
	command(t, old.Dev, old.Binary, "", "", "wait", "--revision", fmt.Sprint(revision), "--min-data-planes", "4", "--timeout", "2m")
}

// A backup with a running rollout needs level 4. One with only its history does not.
func TestUpgrade_RolloutGoingBack(t *testing.T) {
	old, s := released(t, "4413781"), newSite(t, 1)
	running, ended := filepath.Join(t.TempDir(), "running"), filepath.Join(t.TempDir(), "ended")
	command(t, s.Dev, muster, "", "", "group", "update", "default", "--level", "2")
	s.awaitSynced(t, 1)
	s.stage(t, "100%:approve", serviceOn("shop", "shop.example.com", "/shop", startBackend(t, "a")))
	command(t, s.Dev, muster, "", "", "snapshot", "save", running)
	command(t, s.Dev, old, "format 3", "", "snapshot", "save", ended)
	command(t, s.Dev, muster, "", "", "rollout", "abort")
	command(t, s.Dev, old, "", "", "snapshot", "save", ended)
	command(t, s.Dev, muster, "", "", "snapshot", "save", ended, "--overwrite")

	fresh := devOf(t, old)
	command(t, fresh, old, "format 3", "", "snapshot", "restore", running, "--yes")
	command(t, fresh, old, "", "", "snapshot", "restore", ended, "--yes")
	command(t, fresh, old, "", "", "history")
	command(t, fresh, old, "not found", "", "get", "service/shop")
}
