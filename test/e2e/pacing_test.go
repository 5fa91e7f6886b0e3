//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/test/e2e/control"
)

// TestCertificates_OneByOne adds certificates with their routes to a listener above 100 KB, for Envoys with each form of ADS
// and below each kind of parent.
func TestCertificates_OneByOne(t *testing.T) {
	t.Parallel()
	const group, before = "shop", 1200 // certificates, for a pause of about 3 s
	s := newSiteHere(t)
	d := &deployment{t: t, api: s.API}
	s.group(t, group)
	backend := startBackend(t, "a").Addr()
	withRoute := func(name string) string {
		return sslsNamed(t, name) + fmt.Sprintf("routes: [{id: %s, host: %[1]s.test, uri: /*, upstream: {nodes: {%q: 1}}}]\n", name, backend)
	}
	apply := func(file string, flags ...string) uint64 {
		t.Helper()
		revision, err := s.commitBy(t.Context(), file, append([]string{"apply", "-g", group, "-f", "-"}, flags...)...)
		d.check(err)
		return revision
	}
	names := make([]string, before)
	for i := range names {
		names[i] = fmt.Sprint("further-", i)
	}
	revision := apply(sslsNamed(t, names...))

	below := func(parent *control.Relay, err error) *plane {
		d.check(err)
		t.Cleanup(func() { parent.Kill() })
		api := *s.API
		api.XDSAddrs = []string{parent.XDSAddr}
		return (&site{Dev: &control.Dev{API: &api}}).startEnvoy(t, group, envoys[0])
	}
	sotw := envoys[0]
	sotw.SotW = true
	relay, err := control.StartRelay(muster, t.TempDir(), "relay", s.XDSAddr())
	planes := []*plane{
		s.startEnvoyAt(t, group, envoys[0], "127.0.0.1", "--label", "tier=canary"),
		below(relay, err),
		below(control.StartAgent(muster, t.TempDir(), group, "agent", s.XDSAddr())),
		s.startEnvoy(t, group, sotw),
	}
	wait := func(revision uint64) { t.Helper(); d.check(s.wait(t.Context(), group, revision, len(planes))) }
	updates := func(p *plane) int64 {
		n, err := p.envoy.Sum(t.Context(), `^listener_manager\.listener_modified$`)
		d.check(err)
		return n
	}
	serve := func(host string, planes ...*plane) {
		t.Helper()
		for _, p := range planes {
			d.check(p.answersTLS(t.Context(), host, "/"))
		}
	}
	wait(revision)

	began, added := time.Now(), 0
	add := func(flags ...string) (host string, revision uint64) {
		added++
		return fmt.Sprintf("new-%d.test", added), apply(withRoute(fmt.Sprint("new-", added)), flags...)
	}
	for _, p := range planes[:2] {
		d.await("the status of "+p.id+" says why it waits", func() error {
			add()
			dp, err := s.status(t.Context(), group, p.id)
			return unless(err == nil && slices.Contains(dp.GetWarnings(), node.PacedCertificates), fmt.Sprint(dp, err))
		})
	}

	// A paced Envoy reaches a revision although certificates keep coming.
	host, revision := add()
	for _, p := range planes {
		d.await(p.id+" has the revision", func() error {
			dp, err := s.status(t.Context(), group, p.id)
			if dp.GetRevision() >= revision {
				return nil
			}
			add()
			return fmt.Errorf("%v, error: %w", dp, err)
		})
	}
	serve(host, planes...)
	for _, p := range planes {
		if n, most := updates(p), 1+int64(time.Since(began)/(2*time.Second)); n > most {
			t.Errorf("%s has replaced its listener %d times for %d certificates, want at most %d", p.id, n, added, most)
		}
	}

	// What waits at a relay outlasts its restart.
	host, revision = add()
	relay.Kill()
	d.check(relay.Start())
	wait(revision)
	serve(host, planes...)
	for _, p := range planes[:2] {
		if dp, err := s.status(t.Context(), group, p.id); err != nil || slices.Contains(dp.GetWarnings(), node.PacedCertificates) {
			t.Errorf("after the wait: %v, %v", dp, err)
		}
	}

	// A removal and an abort take back certificates, whether or not those have arrived.
	gone := func(host string) {
		t.Helper()
		for _, p := range planes {
			d.await(p.id+" has no certificate for "+host, func() error {
				_, err := dialTLS(t, "127.0.0.1", p.gate.HTTPS, host)
				return unless(err != nil, "the handshake succeeds")
			})
		}
	}
	kept, _ := add()
	d.run("", "delete", "ssl/new-1", "-g", group, "--yes")
	gone("new-1.test")
	host, _ = add("--rollout", "tier=canary:approve,100%:approve;latency=off")
	serve(host, planes[0])
	d.run("", "rollout", "abort", "-g", group)
	gone(host)
	serve(kept, planes...)
}
