//go:build e2e

package e2e

import (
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
