//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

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
	old := slices.IndexFunc(envoys, func(b envoy.Binary) bool { return b.Name() < "1.40" })
	recent := slices.IndexFunc(envoys, func(b envoy.Binary) bool { return b.Name() >= "1.40" })
	if old < 0 || recent < 0 {
		t.Skip("needs an Envoy before 1.40 and a later one")
	}
	port, err := ports.Free()
	if err != nil {
		t.Fatal(err)
	}
	s := newSupervised(t)
	s.apply(sslsNamed(t, "a", "b"))
	for epoch, i := range []int{recent, old, recent} {
		s.install(fmt.Sprintf(`exec %q "$@"`, envoys[i].Path))
		if epoch == 0 {
			s.start("--drain-time", "1s", "--https-port", fmt.Sprint(port))
		}
		s.await(s.admin, "/stats?filter=hot_restart_epoch|workers_started", fmt.Sprintf("workers_started: 1\nserver.hot_restart_epoch: %d", epoch))
		s.await(s.admin, "/listeners", "https::")
		if shared := strings.Contains(s.ask("GET", s.admin, "/listeners"), wire.InternalTLS); shared != (i == recent) {
			t.Errorf("Envoy %s has the internal listener: %v", envoys[i].Name(), shared)
		}
		if _, err := dialTLS(t, "127.0.0.1", loopback(port), "b.test"); err != nil {
			t.Error(err)
		}
	}
	s.await(s.ops, "/metrics", "muster_agent_envoy_exits_total 0")
}

func TestDoctor_FailsForAnEnvoyThatKeepsRefusedUploads(t *testing.T) {
	t.Parallel()
	old := slices.IndexFunc(envoys, func(b envoy.Binary) bool { return b.Name() < "1.40" })
	if old < 0 {
		t.Skip("needs an Envoy before 1.40")
	}
	s := newSiteHere(t)
	s.group(t, "uploads")
	exposed := s.startEnvoyAt(t, "uploads", envoys[old], "127.0.0.10")
	s.startEnvoyAt(t, "uploads", envoys[old], "127.0.0.11", "--separate-ssls")
	for _, ssls := range [][]string{{"a"}, {"a", "b"}, {"b"}} {
		revision, err := s.sync(t.Context(), "uploads", sslsNamed(t, ssls...))
		if err == nil {
			err = s.wait(t.Context(), "uploads", revision, 2)
		}
		if err != nil {
			t.Fatal(err)
		}
		out, err := s.CLI(t.Context(), "", "doctor")
		said := fmt.Sprint(out, err)
		if named := strings.Contains(said, "1 data plane ("+exposed.id+") on an Envoy before 1.40"); named != (len(ssls) > 1) || (named && err == nil) {
			t.Errorf("with the ssls %v: %s", ssls, said)
		}
	}
}
