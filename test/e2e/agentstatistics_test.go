//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/behaviour"
)

// startSupervised runs two agents with the first Envoys, in the group default.
func (s *site) startSupervised(t *testing.T, flags ...string) (agents []*supervised, planes []*plane) {
	t.Helper()
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	for i, binary := range []string{envoys[0].Path, envoys[min(1, len(envoys)-1)].Path} {
		port, id := planePorts(t), fmt.Sprint("envoy-", i)
		a := &supervised{t: t, site: s, program: binary, http: loopback(port[0]), admin: loopback(port[1]), ops: loopback(0)}
		a.start(append([]string{"--node-id", id, "--https-addr", loopback(port[2])}, flags...)...)
		gate := behaviour.Gate{HTTP: a.http, Metrics: "http://" + a.admin + "/stats/prometheus"}
		agents, planes = append(agents, a), append(planes, &plane{name: filepath.Base(filepath.Dir(binary)), id: id, gate: gate})
	}
	return agents, planes
}

// Nothing in this test reads the statistics, so each flush is the agent's.
func TestAgent_FlushesForWatchesAndRollouts(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	revision, err := s.sync(t.Context(), "default", watchedShop(startBackend(t, "a")))
	if err != nil {
		t.Fatal(err)
	}
	w := watched{site: s, id: "default"}
	_, w.planes = s.startSupervised(t)
	if err := s.wait(t.Context(), w.id, revision, 2); err != nil {
		t.Fatal(err)
	}
	if _, err := s.sync(t.Context(), w.id, gatedShop(startBackend(t, "stable"))); err != nil {
		t.Fatal(err)
	}
	s.awaitGate(t, w.id, w.planes, startBackend(t, "staged"), "latency=off", "errors pass *")
	s.output(t, "", "rollout", "abort")
	s.output(t, watchedShop(startBackend(t, "b")), "sync", "-f", "-", "--yes", "--wait")
	w.keepWatching(t)
	w.await(t, "2 of 2: 0 unrouted")
	w.request(t)
	w.await(t, w.after(1))
}

func TestAgent_KeepsScrapedStatisticsCurrent(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	config := watchedShop(startBackend(t, "a"))
	agents, planes := s.startSupervised(t, "--metrics-idle-time", "5s")
	serve := func(config string) {
		t.Helper()
		revision, err := s.sync(t.Context(), "default", config)
		if err == nil {
			err = s.wait(t.Context(), "default", revision, 2)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	scrape := func(a *supervised, filter string) string {
		return a.ask(http.MethodGet, a.admin, "/stats?usedonly&filter="+filter)
	}
	serve(config)
	time.Sleep(6 * time.Second)
	for _, a := range agents {
		if got := scrape(a, "server.uptime"); !strings.Contains(got, "server.uptime: ") || strings.Contains(got, "server.uptime: 0") {
			t.Errorf("the first scrape shows %q", got)
		}
	}
	serve(config + "\nglobal_rules: {prometheus: {}}")
	for _, p := range planes {
		p.counted(t, "/ok", map[string]func(float64) bool{`envoy_apisix_http_status{code="200"}`: someCounted})
	}
	watched{planes: planes}.request(t)
	time.Sleep(25 * time.Second) // a scrape would cause a flush
	for _, a := range agents {
		if got := scrape(a, "apisix.http_status"); strings.Contains(got, "apisix") {
			t.Errorf("idle series were kept without scrapes: %s", got)
		}
	}
}

func TestInspect_NamesThatDoNotResolve(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	s.startSupervised(t)
	s.startGateway(t, "default")
	const gone = "gone.onion:80" // resolvers refuse it without a query (RFC 7686)
	if _, err := s.sync(t.Context(), "default", fmt.Sprintf(`services:
- {id: some, upstream: {nodes: {"localhost:80": 1, "127.0.0.2:80": 1, %[1]q: 1}}}
- {id: rewritten, upstream: {pass_host: node, nodes: {"localhost:81": 1, %[1]q: 1}}}`, gone)); err != nil {
		t.Fatal(err)
	}
	s.awaitOutput(t, "PLANES\nservice/rewritten "+gone+" no address…3/3…\nservice/some "+gone+" no address…3/3…\n\nData planes: 3 reporting", "upstream", "status")
	if out := s.output(t, "", "upstream", "status"); strings.Contains(out, "localhost") || strings.Contains(out, "127.0.0.2") {
		t.Errorf("nodes with addresses are down:\n%s", out)
	}
}
