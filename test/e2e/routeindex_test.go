//go:build e2e

package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/routeindex"
	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/test/e2e/control"
)

// randomTables generates routes whose paths begin alike, and requests near them.
type randomTables struct{ *rand.Rand }

func (r randomTables) pick(from ...string) string { return from[r.IntN(len(from))] }

func (r randomTables) path(segments int, more ...string) (path string) {
	for range segments {
		path += "/" + r.pick(append(more, "a", "ab", "b", "A", "c1", "c:d")...)
	}
	return path
}

// routes returns n routes that respond with their ids. A third have a guard that lets the test pass.
func (r randomTables) routes(base string, n int) string {
	var b strings.Builder
	b.WriteString("routes:\n")
	for i := range n {
		uri := base + r.path(1+r.IntN(3)) + r.pick("", "", "/*", "*", "/:id", "/")
		if r.IntN(30) == 0 {
			uri = r.pick("/*", base+"/*", "/:any/b")
		}
		fmt.Fprintf(&b, "- {id: r%d, priority: %[1]d, uri: %q, %s%s plugins: {%smocking: {response_example: r%[1]d}}}\n", i, uri,
			r.pick("", "", "host: '*.example.com', ", "host: '*.a.example.com', ", r.pick("", "", "host: x.example.com, ")),
			r.pick("", "methods: [POST],", "vars: [[arg_q, ==, a]],"), r.pick("", "", "ip-restriction: {blacklist: [192.0.2.1]}, "))
	}
	return b.String()
}

func (r randomTables) url(base string) string {
	return r.pick("x.example.com", "y.example.com", "Y.A.Example.com:80", "example.com", "other") +
		r.pick(base, base, base, base+";x", strings.Replace(base, "/v1", ";x/v1", 1)) +
		r.path(1+r.IntN(3), r.pick("a;x", "%61", "../a", "", "a%2Fb", "c%3Ad", "zz")) + r.pick("", "", "/", "/7", ";y") + r.pick("", "?q=a", "?q=a&p=;/a")
}

// Envoys and the gateway each build their own form of the index, and must respond alike.
func TestRouteIndex_DataPlanesAgree(t *testing.T) {
	t.Parallel()
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	const group = "indexed"
	s, dir := newSite(t, 0), t.TempDir()
	s.group(t, group)
	delta, sotw := envoys[0], envoys[0]
	delta.SotW, delta.PerType, sotw.SotW, sotw.PerType = false, false, true, false
	relay := startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, dir, "relay", s.XDSAddr()) })
	agent := startRelay(t, func() (*control.Relay, error) { return control.StartAgent(muster, dir, group, "agent", s.XDSAddr()) })
	g := &testGroup{site: s, id: group, planes: append(s.planes(t, group), s.startEnvoy(t, group, sotw),
		s.below(relay).startEnvoy(t, group, delta), s.below(agent).startEnvoyAt(t, group, delta, "127.0.0.1", "--node-id", agent.ID))}
	r, statuses := randomTables{rand.New(rand.NewPCG(testseed.Value(), 0))}, map[int]int{}
	for _, table := range []struct {
		base   string
		routes int
	}{{"/api/v1", 300}, {"", 100}, {"/api", 5}, {"/api", 150}} {
		if err := g.apply(t.Context(), r.routes(table.base, table.routes)); err != nil {
			t.Fatal(err)
		}
		for _, p := range g.planes {
			if want := table.routes > routeindex.MaxListed; p.envoy != nil && p.hasRouteIndex(t) != want {
				t.Errorf("%s, %d routes: having an index is %t", p.id, table.routes, !want)
			}
		}
		for range 250 {
			url := r.url(table.base)
			status, body, err := g.planes[0].get(t.Context(), url)
			if err != nil {
				t.Fatal(err)
			}
			statuses[status]++
			for _, p := range g.planes[1:] {
				if got, text, err := p.get(t.Context(), url); err != nil || got != status || (status == http.StatusOK && text != body) {
					t.Fatalf("seed %d: %s: %s gives %d %q, %v; %s gives %d %q", testseed.Value(), url, p.id, got, text, err, g.planes[0].id, status, body)
				}
			}
		}
	}
	if min(statuses[http.StatusOK], statuses[http.StatusBadRequest], statuses[http.StatusNotFound]) < 10 {
		t.Errorf("the requests are too much alike: %v", statuses)
	}
}

// manyRoutes returns enough routes for an index, which respond with a text.
func manyRoutes(text string) string {
	var b strings.Builder
	b.WriteString("routes:\n")
	for i := range 2 * routeindex.MaxListed {
		fmt.Fprintf(&b, "- {id: r%d, host: '*.test', uri: /api/s%[1]d/*, plugins: {mocking: {response_example: %s}}}\n", i, text)
	}
	return b.String()
}

func awaitResponse(t *testing.T, url string, status int, text string, planes ...*plane) {
	t.Helper()
	for _, p := range planes {
		if err := eventually(t.Context(), ackTimeout, func() error {
			got, body, err := p.get(t.Context(), url)
			if err == nil && (got != status || body != text) {
				err = fmt.Errorf("got %d %q, want %d %q", got, body, status, text)
			}
			return err
		}); err != nil {
			t.Fatalf("%s: %s: %v", p.id, url, err)
		}
	}
}

// Each side of a rollout has its own index, also below a relay and after the server has restarted.
func TestRouteIndex_FollowsRollouts(t *testing.T) {
	t.Parallel()
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	s, dir := newSite(t, 0), t.TempDir()
	cli := func(stdin string, args ...string) {
		t.Helper()
		if _, err := s.CLI(t.Context(), stdin, args...); err != nil {
			t.Fatal(err)
		}
	}
	cli(manyRoutes("a"), "apply", "-f", "-")
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, dir, "region", s.XDSAddr()) }))
	delta, sotw := envoys[len(envoys)-1], envoys[0]
	delta.SotW, delta.PerType, sotw.SotW, sotw.PerType = false, false, true, false
	cohort := []*plane{
		below.startEnvoyAt(t, "default", delta, "127.0.0.1", "--label", "tier=canary"),
		s.startEnvoyAt(t, "default", sotw, "127.0.0.1", "--label", "tier=canary"),
	}
	rest := s.startEnvoy(t, "default", delta)
	serves := func(inCohort, outside string) {
		t.Helper()
		awaitResponse(t, "x.test/api/s63/x", http.StatusOK, inCohort, cohort...)
		awaitResponse(t, "x.test/api/s63/x", http.StatusOK, outside, rest)
		s.awaitSynced(t, 3)
		for _, p := range append(cohort, rest) {
			if !p.hasRouteIndex(t) {
				t.Fatalf("%s has no index", p.id)
			}
		}
	}
	stage := []string{"apply", "-f", "-", "--rollout=tier=canary:approve;quiet=proceed,lost=100%"}
	serves("a", "a")
	cli(manyRoutes("b"), stage...)
	serves("b", "a")
	cli("", "rollout", "abort")
	serves("a", "a")
	cli(manyRoutes("c"), stage...)
	serves("c", "a")
	s.Kill()
	if err := s.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	serves("c", "a")
	cli("", "rollout", "approve")
	serves("c", "c")
}

// Envoy rejects a bad route inside an index too. The refusal names the object, and the host stays closed.
func TestRouteIndex_RefusalIsTracedAndClosed(t *testing.T) {
	t.Parallel()
	host := func(regex string) string {
		text := "routes:\n" + wideRoute + `xds_resources:
- id: narrow
  resource:
    "@type": type.googleapis.com/envoy.config.route.v3.VirtualHost
    name: muster/narrow.test|
    domains: [narrow.test/*]
    routes:
    - {match: {safe_regex: {regex: "` + regex + `"}}, direct_response: {status: 401}}
`
		for i := range routeindex.MaxListed {
			text += fmt.Sprintf("    - {match: {prefix: /s%d/}, direct_response: {status: 201}}\n", i)
		}
		return text
	}
	const bad = "(a{40}){40}"
	s := newSite(t, 0)
	apply := func(config string) {
		t.Helper()
		if _, err := s.CLI(t.Context(), config, "apply", "-f", "-"); err != nil {
			t.Fatal(err)
		}
	}
	apply(host(bad))
	var planes []*plane
	for _, binary := range envoys {
		if !binary.SotW && !binary.PerType {
			planes = append(planes, s.startEnvoy(t, "default", binary))
		}
	}
	if len(planes) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy with VHDS")
	}
	awaitResponse(t, "other.test/s7/x", http.StatusAccepted, "wide", planes...)
	awaitResponse(t, "narrow.test/s7/x", http.StatusServiceUnavailable, "", planes...)
	for _, p := range planes {
		s.awaitOutput(t, "xds_resource/narrow", "dp", "show", p.id)
	}
	apply(host("/a"))
	s.awaitSynced(t, len(planes))
	apply(host(bad))
	for _, p := range planes {
		s.awaitOutput(t, "xds_resource/narrow", "dp", "show", p.id)
		awaitResponse(t, "narrow.test/s7/x", http.StatusCreated, "", p)
		if !p.hasRouteIndex(t) {
			t.Errorf("%s has no index", p.id)
		}
	}
}
