//go:build e2e

package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/wire"
)

// TestUpgrade_CertificatesAtBothLevels raises and lowers the level of a group with several certificates.
// Envoys of each protocol and of an older bootstrap serve throughout. Behind an older relay, Envoy rejects
// the listener of level 4 and keeps the last one.
func TestUpgrade_CertificatesAtBothLevels(t *testing.T) {
	const group = "shop"
	old, d, s := released(t, "4413781"), &deployment{t: t}, newSiteHere(t)
	d.api = s.API
	s.group(t, group)
	d.run("", "group", "update", group, "--level", "2")
	d.run(sslsNamed(t, "a", "b")+fmt.Sprintf(`routes: [{id: all, uri: /*, upstream: {nodes: {%q: 1}}}]`, startBackend(t, "a").Addr()), "apply", "-g", group, "-f", "-")

	// oldSite writes bootstraps with the earlier release.
	oldSite := func(xds string) *site {
		api := *s.API
		api.Binary, api.XDSAddrs = old, []string{xds}
		return &site{Dev: &control.Dev{API: &api}}
	}
	sotw, perType := envoys[0], envoys[0]
	sotw.SotW, perType.PerType = true, true
	var current []*plane
	for _, binary := range []envoy.Binary{envoys[0], sotw, perType} {
		current = append(current, s.startEnvoy(t, group, binary))
	}
	oldBootstrap := oldSite(s.XDSAddr()).startEnvoy(t, group, envoys[0])
	relay, err := control.StartRelay(old, t.TempDir(), "relay", s.XDSAddr())
	d.check(err)
	t.Cleanup(relay.Kill)
	behindOld := oldSite(relay.XDSAddr).startEnvoy(t, group, envoys[0])

	check := func(internal bool) {
		t.Helper()
		for _, p := range append(current, oldBootstrap, behindOld) {
			want := int64(2)
			if internal && p != oldBootstrap && p != behindOld {
				want++
			}
			d.await(p.id+" has its listeners", func() error {
				n, err := p.envoy.Sum(t.Context(), `^listener_manager\.total_listeners_active$`)
				if err != nil {
					return err
				}
				return unless(n == want, fmt.Sprint(n, " listeners"))
			})
			d.check(p.settled(t.Context()))
			for _, host := range []string{"a.test", "b.test"} {
				d.check(p.answersTLS(t.Context(), host, "/"))
			}
		}
	}
	check(false)

	d.run("", "group", "update", group, "--level", "4", "--force")
	d.await("the NACK behind the older relay", func() error {
		dp, err := s.status(t.Context(), group, behindOld.id)
		if err != nil {
			return err
		}
		return unless(strings.Contains(dp.String(), wire.SharedFilters), dp.String())
	})
	check(true)
	// More connections than Envoy allows a cluster by default.
	for range 1100 {
		c, err := dialTLS(t, "127.0.0.1", current[0].gate.HTTPS, "b.test")
		d.check(err)
		if status, _ := c.get(t, "b.test", "/"); status != http.StatusOK {
			t.Fatalf("status %d", status)
		}
	}

	d.run("", "group", "update", group, "--level", "2")
	check(false)
}

// TestUpgrade_ClientCAsBehindRelays raises the level of a group with client CAs on two listeners, and then changes one in a rollout.
// Behind a relay of level 6, Envoy rejects the listeners and keeps the last ones.
func TestUpgrade_ClientCAsBehindRelays(t *testing.T) {
	site := newSiteHere(t)
	site.level = 6
	s, d := newTenantSite(t, site, "shop"), &deployment{t: t}
	d.api = s.API
	behind := func(binary, name, address string) *plane {
		relay, err := control.StartRelay(binary, t.TempDir(), name, s.XDSAddr())
		d.check(err)
		t.Cleanup(relay.Kill)
		return s.below(relay).startEnvoyAt(t, s.id, envoys[0], address, "--label", "relay="+name)
	}
	current, old := behind(muster, "current", "127.0.0.10"), behind(released(t, "011e0a2"), "old", "127.0.0.11")
	s.served = []*plane{current, old}
	port := planePorts(t)[0]
	s.apply(fmt.Sprintf("listeners: [{id: other, port: %d, protocol: https}]\nroutes: [{id: all, uri: /*, UPSTREAM}]\nssls:\n", port) +
		s.ssl("a", "a.test", "a") + s.ssl("b", "b.test", "b"))
	check := func(p *plane, sni, tenant, want string, listeners int64) {
		t.Helper()
		d.await(p.id+" has its listeners", func() error {
			n, err := p.envoy.Sum(t.Context(), `^listener_manager\.total_listeners_active$`)
			return cmp.Or(err, unless(n == listeners, fmt.Sprint(n, " listeners")))
		})
		for _, to := range []string{p.gate.HTTPS, atPort(p.gate.HTTPS, port)} {
			s.expect(handshake{to: to, config: s.tlsConfig(sni, tenant)}, want, sni, "a.test")
		}
	}

	d.run("", "group", "update", s.id, "--level", "7", "--force")
	d.await("the NACK behind the older relay", func() error {
		dp, err := s.status(t.Context(), s.id, old.id)
		return cmp.Or(err, unless(strings.Contains(dp.String(), wire.SharedManager), dp.String()))
	})
	check(old, "b.test", "b", "200 421", 3)
	check(current, "b.test", "b", "200 421", 5)

	// The cohort's listener loses its internal listener, and gets it back with the abort.
	single := fmt.Sprintf("listeners: [{id: other, port: %d, protocol: https, ssl_ids: [a]}]", port)
	d.run(single, "apply", "-g", s.id, "-f", "-", "--rollout=relay=current:approve;quiet=proceed,lost=100%")
	check(current, "a.test", "a", "200 200", 4)
	d.run("", "rollout", "abort", "-g", s.id)
	check(current, "b.test", "b", "200 421", 5)
}
