package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
)

// TestRoutesCannotReachLoopbackPorts publishes the admin port of each Envoy, and the xDS port of its
// agent, on every data plane of the machine.
func TestRoutesCannotReachLoopbackPorts(t *testing.T) {
	if len(envoys) == 0 {
		t.Skip("needs an Envoy")
	}
	t.Parallel()
	const group = withAgents + "loopback"
	s := newSiteHere(t)
	s.group(t, group)
	planes := s.planes(t, group)
	open := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer open.Close()

	config, want := "services:\n", map[string]int{}
	route := func(scheme, node string, status int) {
		id := fmt.Sprint("r", len(want))
		want["/"+id] = status
		config += fmt.Sprintf("- {id: %[1]s, upstream: {scheme: %[2]s, nodes: {'%[3]s': 1}, retries: 0, timeout: {connect: 2, send: 20, read: 20}},"+
			" routes: [{id: %[1]s, uris: [/%[1]s], plugins: {proxy-rewrite: {uri: /ready}}}]}\n", id, scheme, node)
	}
	call := func(node string, status int) {
		id := fmt.Sprint("r", len(want))
		want["/"+id] = status
		config += fmt.Sprintf(`- {id: %[1]s, routes: [{id: %[1]s, uris: [/%[1]s], plugins: {serverless-pre-function: {functions: ['return function() `+
			`local c = require("resty.http").new(); c:set_timeout(2000); local res = c:request_uri("http://%[2]s/ready"); return res and res.status or 502 end']}}}]}`+"\n", id, node)
	}
	route("http", open.Listener.Addr().String(), http.StatusOK)
	call(open.Listener.Addr().String(), http.StatusOK)
	for _, p := range planes {
		if p.envoy == nil {
			continue
		}
		if status := statusOf(t, p.gate.Metrics); status != http.StatusOK {
			t.Errorf("%s: the admin port responds to other programs with %d", p.name, status)
		}
		admin, err := url.Parse(p.gate.Metrics)
		if err != nil {
			t.Fatal(err)
		}
		route("http", admin.Host, http.StatusServiceUnavailable)
		route("http", "localhost:"+admin.Port(), http.StatusServiceUnavailable)
		route("grpc", p.agent.addr, http.StatusServiceUnavailable)
		call(admin.Host, http.StatusBadGateway)
	}
	revision, err := s.sync(t.Context(), group, config)
	if err == nil {
		err = s.wait(t.Context(), group, revision, len(planes))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Log(config)
	var requests sync.WaitGroup
	for _, p := range planes {
		for path, status := range want {
			requests.Go(func() {
				if got := statusOf(t, "http://"+p.gate.HTTP+path); got != status {
					t.Errorf("%s: %s: status %d, want %d", p.name, path, got, status)
				}
			})
		}
	}
	requests.Wait()
}

func statusOf(t *testing.T, url string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Error(err)
		return 0
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Error(err)
		return 0
	}
	defer resp.Body.Close()
	return resp.StatusCode
}
