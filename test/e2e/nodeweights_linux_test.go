//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testdns"
)

// nodesReached returns the name of the node that each of n requests reaches.
func nodesReached(t *testing.T, p *plane, path string, n int) (names []string) {
	t.Helper()
	for i := range n {
		status, body, err := p.get(t.Context(), fmt.Sprintf("shop.test%s?user=%d", path, i))
		if err != nil || status != http.StatusOK {
			t.Fatalf("%s: %s: status %d, %v", p.name, path, status, err)
		}
		names = append(names, strings.Fields(body)[0])
	}
	return names
}

func TestNames_ANodeHasItsWeightHoweverManyAddresses(t *testing.T) {
	if !testdns.Enter(t, builtVariable+"="+muster) {
		return
	}
	addresses := map[string][]string{}
	for i, n := range []strictNode{
		{"old.test", "", 200}, {"new.test", "", 200}, {"new.test", "", 200}, {"new.test", "", 200}, {"new.test", "", 200},
		{"half.test", "", 200}, {"half.test", "", 503}, {"half.test", "", 503}, {"ill.test", "", 503},
	} {
		n.ip = fmt.Sprint("127.0.1.", i+1)
		addresses[n.name] = append(addresses[n.name], n.ip)
		n.name += "/" + n.ip
		n.serve(t, nil, requestPorts["http"])
	}
	serveNames(t, addresses)
	const (
		canary = "nodes: {'old.test:8000': 9, 'new.test:8000': 1}"
		checks = ", checks: {active: {http_path: /healthz, timeout: 20}}"
		byUser = "type: chash, key: arg_user, "
	)
	rows := []struct {
		upstream, node string
		percent        int
	}{
		{canary, "new.test", 10},
		{"nodes: {'old.test:8000': 1, 'new.test:8000': 1}", "new.test", 50},
		{"nodes: {'127.0.1.1:8000': 9, 'new.test:8000': 1}", "new.test", 10},
		{"type: least_conn, " + canary, "new.test", 10},
		{byUser + canary, "new.test", 10},
		{"nodes: {'old.test:8000': 1, 'half.test:8000': 1, 'ill.test:8000': 5, 'absent.test:8000': 5}" + checks, "half.test", 50},
		{byUser + "nodes: {'old.test:8000': 3, 'new.test:8000': 1, 'ill.test:8000': 3}" + checks, "new.test", 25},
		{"nodes: [{host: ill.test, port: 8000, weight: 1, priority: 1}, {host: old.test, port: 8000, weight: 3}, {host: new.test, port: 8000, weight: 1}]" + checks, "new.test", 25},
	}
	config := "routes:\n"
	for i, r := range rows {
		config += fmt.Sprintf("- {id: r%d, uri: /r%[1]d, upstream: {%s}}\n", i, r.upstream)
	}
	planes := newSiteHere(t).startOnAllPlanes(t, "weights", config)
	const requests, tolerance = 400, 24
	for i, r := range rows {
		var first []string
		for _, p := range planes {
			path := fmt.Sprint("/r", i)
			if err := eventually(t.Context(), 30*time.Second, func() error {
				status, _, err := p.get(t.Context(), "shop.test"+path)
				return unless(err == nil && status == http.StatusOK, fmt.Sprint(status, err))
			}); err != nil {
				t.Fatalf("%s: %s: %v", p.name, r.upstream, err)
			}
			reached := nodesReached(t, p, path, requests)
			if got, want := strings.Count(strings.Join(reached, " "), r.node), requests*r.percent/100; got < want-tolerance || got > want+tolerance {
				t.Errorf("%s: %s: %s got %d of %d requests, want about %d", p.name, r.upstream, r.node, got, requests, want)
			}
			if first == nil {
				first = reached
			}
			if moved := countDifferent(first, reached); strings.HasPrefix(r.upstream, byUser) && moved > requests/100 {
				t.Errorf("%s: %s: %d keys go to other addresses than at %s", p.name, r.upstream, moved, planes[0].name)
			}
		}
	}
}

func countDifferent(a, b []string) (n int) {
	for i := range a {
		if a[i] != b[i] {
			n++
		}
	}
	return n
}
