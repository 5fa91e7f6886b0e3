//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/e2e/control"
)

// pathRoutes returns routes that differ by path alone. The even ones need a key, and the others respond with a text.
func pathRoutes(from, to int, text string) string {
	var b strings.Builder
	b.WriteString("routes:\n")
	for i := from; i < to; i++ {
		plugins := []string{"key-auth: {}, cors: {}, ", "cors: {}, "}[i%2]
		fmt.Fprintf(&b, "- {id: r%d, uris: [/s%[1]d, /s%[1]d/*], plugins: {%smocking: {response_example: %s}}}\n", i, plugins, text)
	}
	return b.String()
}

func TestCatchAll_TwentyThousandRoutes(t *testing.T) {
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	s := newSite(t, 0)
	cli := func(stdin string, args ...string) {
		t.Helper()
		if _, err := s.CLI(t.Context(), stdin, args...); err != nil {
			t.Fatal(err)
		}
	}
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "relay", s.XDSAddr()) }))
	planes := []*plane{below.startGatewayProgram(t, muster, "default"), s.startEnvoy(t, "default", envoys[0])}
	s.awaitSynced(t, len(planes))
	for _, write := range []struct{ routes, text string }{{pathRoutes(0, 20000, "a"), "a"}, {pathRoutes(19999, 20000, "b"), "b"}} {
		cli(write.routes, "apply", "-f", "-", "--wait", "--timeout", "5m", "--request-timeout", "5m")
		awaitResponse(t, "x.test/s19999/x", http.StatusOK, write.text, planes...)
		for _, p := range planes {
			for url, want := range map[string]int{"x.test/s19998/x": http.StatusUnauthorized, "x.test/s20000": http.StatusNotFound} {
				if status, _, err := p.get(t.Context(), url); status != want {
					t.Errorf("%s: %s gives %d, %v; want %d", p.id, url, status, err, want)
				}
			}
		}
	}
}

// Programs of the previous release get the catch-all undivided, wherever they stand in a chain of relays, and on both sides of a rollout.
func TestUpgrade_TheCatchAllBesideThePreviousRelease(t *testing.T) {
	t.Parallel()
	previous, s, dir := previousRelease(t), newSite(t, 0), t.TempDir()
	cli := func(stdin string, args ...string) {
		t.Helper()
		if _, err := s.CLI(t.Context(), stdin, args...); err != nil {
			t.Fatal(err)
		}
	}
	cli(pathRoutes(0, 200, "a"), "apply", "-f", "-")
	sites := []*site{s}
	for i, binary := range []string{muster, previous, muster} {
		above := sites[i]
		sites = append(sites, s.below(startRelay(t, func() (*control.Relay, error) {
			return control.StartRelay(binary, dir, fmt.Sprint("relay-", i), above.XDSAddr())
		})))
	}
	var cohort, rest []*plane
	for _, at := range sites {
		for _, binary := range []string{previous, muster} {
			rest = append(rest, at.startGatewayProgram(t, binary, "default"))
		}
	}
	for _, at := range sites[1:3] {
		cohort = append(cohort, at.startGatewayProgram(t, previous, "default", "--label", "tier=canary"))
	}
	serves := func(inCohort, outside string) {
		t.Helper()
		awaitResponse(t, "x.test/s101/x", http.StatusOK, inCohort, cohort...)
		awaitResponse(t, "x.test/s101/x", http.StatusOK, outside, rest...)
		s.awaitSynced(t, len(cohort)+len(rest))
	}
	stage := []string{"apply", "-f", "-", "--rollout=tier=canary:approve;quiet=proceed,lost=100%"}
	serves("a", "a")
	cli(pathRoutes(101, 102, "b"), stage...)
	serves("b", "a")
	cli("", "rollout", "abort")
	serves("a", "a")
	cli(pathRoutes(100, 300, "c"), stage...)
	serves("c", "a")
	cli("", "rollout", "approve")
	serves("c", "c")

	_, err := s.CLI(t.Context(), pathRoutes(300, 6000, "d"), "apply", "-f", "-")
	if err == nil || !strings.Contains(err.Error(), "routes without a host") || !strings.Contains(err.Error(), "relay-1") {
		t.Errorf("a write that outgrows the previous release: %v", err)
	}
}
