//go:build e2e

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
)

// expectUnreachable stops and starts the only node of services without checks, behind data planes of the group
// default, which start returns.
func (s *site) expectUnreachable(t *testing.T, start func() []*plane) {
	t.Helper()
	node := ports.Addr(t)
	serve := func() (stop func()) {
		ln, err := net.Listen("tcp", node)
		if err != nil {
			t.Fatal(err)
		}
		backend := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.NotFoundHandler()}}
		backend.Start()
		t.Cleanup(backend.Close)
		return backend.Close
	}
	failing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
	t.Cleanup(failing.Close)
	stop := serve()
	revision, err := s.sync(t.Context(), "default", fmt.Sprintf(`
services:
- {id: harbour, upstream: {nodes: {%[1]q: 1}}, routes: [{id: harbour, uris: [/harbour]}]}
- {id: idle, upstream: {nodes: {%[1]q: 1}}, routes: [{id: idle, uris: [/idle]}]}
- {id: responds, upstream: {nodes: {%[2]q: 1}}, routes: [{id: responds, uris: [/responds]}]}
`, node, failing.Listener.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	planes := start()
	if err := s.wait(t.Context(), "default", revision, len(planes)); err != nil {
		t.Fatal(err)
	}
	requestUntil := func(pattern string) {
		t.Helper()
		testwait.Until(t, pattern, func() bool {
			for _, p := range planes {
				_, _, _ = p.get(t.Context(), "a.test/harbour") // the status shows what became of them
				_, _, _ = p.get(t.Context(), "a.test/responds")
			}
			return expectOutput(s.output(t, "", "upstream", "status"), pattern) == nil
		})
	}
	n := len(planes)
	allUp := fmt.Sprintf("No node is reported down.…%d reporting", n)
	requestUntil(allUp)
	stop()
	requestUntil(fmt.Sprintf("PLANES\nservice/harbour %s …%d/%[2]d…Without a healthy node: service/harbour\n", node, n))
	phrase := fmt.Sprintf("service/harbour has no healthy node on %d of %[1]d data planes", n)
	s.awaitOutput(t, phrase, "doctor")
	s.awaitOutput(t, phrase, "trace", "a.test/harbour")
	s.awaitOutput(t, "service/harbour… down\n…service/idle… not checked\n…service/responds… not checked\n", "get", "services")
	serve()
	requestUntil(allUp)
}

func TestInspect_GatewaysReportFailingConnections(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", s.XDSAddr()) }))
	s.expectUnreachable(t, func() []*plane { return []*plane{s.startGateway(t, "default"), below.startGateway(t, "default")} })
}
