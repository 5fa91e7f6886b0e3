//go:build e2e

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"testing"
)

// limitedRoutes is a group with data planes, whose routes /r0, /r1 and so on have local limits.
type limitedRoutes struct {
	*deployment
	site    *site
	planes  []*plane
	backend string
}

func newLimitedRoutes(t *testing.T) *limitedRoutes {
	s := newSiteHere(t)
	s.drainSeconds = 10_000_000 // so that no response closes a connection
	s.group(t, "shop")
	return &limitedRoutes{&deployment{t: t, api: s.API}, s, s.planes(t, "shop"), startBackend(t, "a").Addr()}
}

// sync gives each route its plugins, and waits for the data planes.
func (l *limitedRoutes) sync(plugins ...string) {
	config := fmt.Sprintf("upstreams: [{id: u, nodes: {%q: 1}}]\nroutes:\n", l.backend)
	for i, p := range plugins {
		config += fmt.Sprintf("- {id: r%d, host: shop.test, uri: /r%[1]d, upstream_id: u, plugins: {%s}}\n", i, p)
	}
	revision, err := l.site.sync(l.t.Context(), "shop", config)
	l.check(err)
	l.check(l.site.wait(l.t.Context(), "shop", revision, len(l.planes)))
	for _, p := range l.planes {
		l.check(p.settled(l.t.Context()))
	}
}

// quotaOf requests a route, and returns the status and the values of X-RateLimit-Limit.
func quotaOf(client *http.Client, p *plane, route int) string {
	req, _ := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s/r%d", p.gate.HTTP, route), nil)
	req.Host = "shop.test"
	resp, err := client.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return fmt.Sprint(resp.StatusCode, resp.Header.Values("X-Ratelimit-Limit"))
}

// oneConnection returns a client that keeps its connection to each data plane.
func oneConnection(t *testing.T) *http.Client {
	c := &http.Client{Transport: &http.Transport{}, Timeout: ackTimeout}
	t.Cleanup(c.CloseIdleConnections)
	return c
}

func countOf(count, status int) string {
	return fmt.Sprintf("limit-count: {count: %d, time_window: 86400, rejected_code: %d}", count, status)
}

func TestLocalLimits_OthersKeepTheirCounts(t *testing.T) {
	t.Parallel()
	l, client := newLimitedRoutes(t), oneConnection(t)
	statuses := []int{503, 429}
	plugins := make([]string, 200)
	for i := range plugins {
		plugins[i] = countOf(1, statuses[i%2])
		if i%3 == 2 {
			plugins[i] = fmt.Sprintf("limit-req: {rate: 0.0001, burst: 0, key: remote_addr, rejected_code: %d}", statuses[i%2])
		}
	}
	l.sync(plugins...)
	// passed returns how many routes but the first pass a request, after which they must refuse.
	passed := func(p *plane) (n int) {
		for i := 1; i < len(plugins); i++ {
			got := quotaOf(client, p, i)
			if got == "200 [1]" {
				n, got = n+1, quotaOf(client, p, i)
			}
			if want := fmt.Sprint(statuses[i%2], " [1]"); got != want {
				t.Errorf("%s, route %d: got %s, want %s", p.name, i, got, want)
			}
		}
		return n
	}
	for _, p := range l.planes {
		if n := passed(p); n != len(plugins)-1 {
			t.Errorf("%s: %d first requests passed", p.name, n)
		}
	}
	for _, status := range statuses {
		plugins[0] = countOf(status, status)
		l.sync(plugins...)
		for _, p := range l.planes {
			l.await(p.name+" has the new limit", func() error {
				got := quotaOf(client, p, 0)
				return unless(got == fmt.Sprintf("200 [%d]", status), got)
			})
			if n := passed(p); n > 8 || (n > 0 && p.envoy == nil) {
				t.Errorf("%s: %d other counters were reset", p.name, n)
			}
		}
	}
}
