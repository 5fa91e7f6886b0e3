//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// TestRolloutSides_OverTLS runs rollouts in a group with many certificates, on Envoys with the internal
// listener and on one without it. Every request uses a connection from before the first rollout.
func TestRolloutSides_OverTLS(t *testing.T) {
	t.Parallel()
	const group, plan = "shop", "tier=canary:approve,100%:approve;latency=off,requests=10"
	s := newSiteHere(t)
	d := &deployment{t: t, api: s.API}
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
		s.startEnvoyAt(t, group, envoys[0], "127.0.0.1", "--separate-ssls"),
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
