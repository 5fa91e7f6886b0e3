//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/wire"
)

func TestAgentEnvoy_Arguments(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args   []string
		reason string // empty if Envoy serves
	}{
		{[]string{"--drain-time-s", "300", "--use-dynamic-base-id", "--config-yaml", "{stats_flush_interval: 7.3s}"}, ""},
		{[]string{"--drain-time"}, "--drain-time: Couldn't find match for argument"},
		{[]string{"--config-yaml", "{nothing: 1}"}, "nothing"},
		{[]string{"--log-path", "/no/such/file"}, "Failed to open log-file"},
	} {
		t.Run(strings.Join(c.args, " "), func(t *testing.T) {
			t.Parallel()
			s := newSupervised(t)
			s.args = c.args
			s.start()
			if c.reason == "" {
				s.await(s.http, "/", "200 served")
				return
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			select {
			case <-s.Exited():
			case <-ctx.Done():
				t.Fatal("the agent does not exit")
			}
			_, said, _ := strings.Cut(s.Output(), "invalid arguments for Envoy")
			s.expect(said, c.reason)
		})
	}
}

// TestAgentEnvoy_SharesTLSOnlyWhereThatIsSafe downgrades and upgrades a running Envoy.
func TestAgentEnvoy_SharesTLSOnlyWhereThatIsSafe(t *testing.T) {
	t.Parallel()
	old, recent := envoyBefore140(t), envoys[0]
	if recent.Version < "1.40" {
		t.Skip("needs Envoy 1.40 or later")
	}
	port, err := ports.Free()
	if err != nil {
		t.Fatal(err)
	}
	s := newSupervised(t)
	s.apply(sslsNamed(t, "a", "b"))
	for epoch, binary := range []envoy.Binary{recent, old, recent} {
		s.install(fmt.Sprintf(`exec %q "$@"`, binary.Path))
		if epoch == 0 {
			s.start("--drain-time", "1s", "--https-addr", loopback(port))
		}
		s.await(s.admin, "/stats?filter=hot_restart_epoch|workers_started", fmt.Sprintf("workers_started: 1\nserver.hot_restart_epoch: %d", epoch))
		s.await(s.admin, "/listeners", "https::")
		if shared := strings.Contains(s.ask("GET", s.admin, "/listeners"), wire.InternalTLS); shared != (binary == recent) {
			t.Errorf("Envoy %s has the internal listener: %v", binary.Name(), shared)
		}
		if _, err := dialTLS(t, "127.0.0.1", loopback(port), "b.test"); err != nil {
			t.Error(err)
		}
	}
	s.await(s.ops, "/metrics", "muster_agent_envoy_exits_total 0")
}

// An Envoy before 1.40 keeps refused uploads in its internal listener, so servers and relays give it none.
func TestOldEnvoy_SharesNoTLSWithoutAnAgent(t *testing.T) {
	t.Parallel()
	const group = "uploads"
	old, s := envoyBefore140(t), newSiteHere(t)
	s.group(t, group)
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", s.XDSAddr()) }))
	g := &testGroup{site: s, id: group, planes: []*plane{s.startEnvoy(t, group, old), below.startEnvoy(t, group, old)}}
	if err := g.apply(t.Context(), sslsNamed(t, "a", "b")); err != nil {
		t.Fatal(err)
	}
	for _, p := range g.planes {
		if err := eventually(t.Context(), ackTimeout, func() error {
			_, err := dialTLS(t, "127.0.0.1", p.gate.HTTPS, "b.test")
			return err
		}); err != nil {
			t.Errorf("%s: %v", p.id, err)
		}
		if listeners, err := p.envoy.Get(t.Context(), "/listeners"); err != nil || strings.Contains(string(listeners), wire.InternalTLS) {
			t.Errorf("%s has the listeners %s: %v", p.id, listeners, err)
		}
	}
}

// envoyBefore140 returns an Envoy that needs a connection manager for each ssl, or skips the test.
func envoyBefore140(t *testing.T) envoy.Binary {
	t.Helper()
	for _, binary := range slices.Concat(oldEnvoys, envoys) {
		if binary.Version < "1.40" {
			return binary
		}
	}
	t.Skip("needs an Envoy before 1.40")
	return envoy.Binary{}
}
