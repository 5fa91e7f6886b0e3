//go:build e2e

package e2e

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/musterhq/muster/test/e2e/control"
)

// TestRolloutSides_ClientCAsBehindARelay changes one of two listeners with client CAs in a rollout.
func TestRolloutSides_ClientCAsBehindARelay(t *testing.T) {
	t.Parallel()
	s := newTenantSite(t, newSiteHere(t), "shop")
	d := &deployment{t: t, api: s.API}
	relay := startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", s.XDSAddr()) })
	p := s.below(relay).startEnvoyAt(t, s.id, envoys[0], "127.0.0.10", "--label", "tier=canary")
	s.served = []*plane{p}
	port := planePorts(t)[0]
	s.apply(fmt.Sprintf("listeners: [{id: other, port: %d, protocol: https}]\nroutes: [{id: all, uri: /*, UPSTREAM}]\nssls:\n", port) +
		s.ssl("a", "a.test", "a") + s.ssl("b", "b.test", "b"))
	check := func(sni, tenant, want string, listeners int64) {
		t.Helper()
		d.await(p.id+" has its listeners", func() error {
			n, err := p.envoy.Sum(t.Context(), `^listener_manager\.total_listeners_active$`)
			return cmp.Or(err, unless(n == listeners, fmt.Sprint(n, " listeners")))
		})
		for _, to := range []string{p.gate.HTTPS, atPort(p.gate.HTTPS, port)} {
			s.expect(handshake{to: to, config: s.tlsConfig(sni, tenant)}, want, sni, "a.test")
		}
	}

	check("b.test", "b", "200 421", 5)

	// The cohort's listener loses its internal listener, and gets it back with the abort.
	single := fmt.Sprintf("listeners: [{id: other, port: %d, protocol: https, ssl_ids: [a]}]", port)
	d.run(single, "apply", "-g", s.id, "-f", "-", "--rollout=tier=canary:approve;quiet=proceed,lost=100%")
	check("a.test", "a", "200 200", 4)
	d.run("", "rollout", "abort", "-g", s.id)
	check("b.test", "b", "200 421", 5)
}
