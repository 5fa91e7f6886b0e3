package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

// Envoy's workers build a cluster at its first request, from all the changes until then.
func TestBehaviour_UnusedUpstreamFollowsItsNodes(t *testing.T) {
	t.Parallel()
	node := func(name string) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }))
		t.Cleanup(server.Close)
		return server.URL[len("http://127.0.0.1:"):]
	}
	const group = "unused"
	s, a, b, c := newSiteHere(t), node("a"), node("b"), node("c")
	s.group(t, group)
	g := &testGroup{site: s, id: group, planes: s.planes(t, group)}
	for _, nodes := range []string{
		"{host: 127.0.0.1, port: " + a + ", priority: 1}, {host: 127.0.0.1, port: " + b + "}",
		"{host: 127.0.0.1, port: " + b + ", priority: 1}, {host: 127.0.0.1, port: " + a + "}",
		"{host: 127.0.0.1, port: " + c + "}",
	} {
		if err := g.apply(t.Context(), fmt.Sprintf(`routes:
- {id: turns, uri: /turns, upstream: {nodes: [%s]}}
- {id: hash, uri: /hash, upstream: {type: chash, key: remote_addr, nodes: [%[1]s]}}`, nodes)); err != nil {
			t.Fatal(err)
		}
	}
	for _, p := range g.planes {
		for _, url := range []string{"any.test/turns", "any.test/turns", "any.test/turns", "any.test/hash"} {
			if status, body, err := p.get(t.Context(), url); err != nil || body != "c" {
				t.Errorf("%s, %s: got %d %q, %v; want the node c", p.name, url, status, body, err)
			}
		}
	}
}
