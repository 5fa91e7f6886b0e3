package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/wire"
)

// extended has routes with and without plugins that need an agent.
const extended = `
services:
- id: s
  upstream: {nodes: [{host: 127.0.0.1, port: %d}]}
  routes:
  - {id: plain, uris: [/plain]}
  - {id: open, uris: [/open], plugins: {proxy-cache: {}}}
  - {id: both, uris: [/both], plugins: {proxy-cache: {}, hmac-auth: {}}}
  - {name: checked, uris: [/checked], plugins: {request-validation: {body_schema: {type: string}}}}
  - {id: filtered, uris: [/filtered], plugins: {gzip: {}, response-rewrite: {filters: [{regex: secret, replace: hidden}]}}}
  - id: lua
    uris: [/lua]
    plugins:
      serverless-pre-function: {functions: ['return function(_, ctx) ngx.req.read_body(); ctx.size = #(ngx.req.get_body_data() or "") end']}
      serverless-post-function: {phase: body_filter, functions: ['return function(_, ctx) assert(not ngx.var.arg_fail); ctx.sent = (ctx.sent or 0) + #ngx.arg[1]; ngx.arg[1] = ngx.arg[2] and ctx.size .. " " .. ctx.sent or nil end']}
  - {id: runaway, uris: [/runaway], plugins: {serverless-pre-function: {functions: ['return function() while true do end end']}}}
`

// extendedPlanes runs the data planes of a group. Its upstream repeats the body, or answers ?n=N with
// as many bytes and a secret.
func extendedPlanes(t *testing.T, group, config string) (*site, []*plane) {
	t.Helper()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if n, err := strconv.Atoi(r.URL.Query().Get("n")); err == nil {
			body = []byte(strings.Repeat("x", n) + "secret")
		}
		_, _ = w.Write(body)
	}))
	t.Cleanup(backend.Close)
	s := newSiteHere(t)
	s.group(t, group)
	revision, err := s.sync(t.Context(), group, fmt.Sprintf(config, backend.Listener.Addr().(*net.TCPAddr).Port))
	if err != nil {
		t.Fatal(err)
	}
	planes := s.planes(t, group)
	if err := s.wait(t.Context(), group, revision, len(planes)); err != nil {
		t.Fatal(err)
	}
	for _, p := range planes {
		if err := p.settled(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return s, planes
}

// posted returns the answer to a body that does not tell its length. The status is 0 if it broke off.
func (p *plane) posted(path, body string, http2 bool) (status int, answer string) {
	transport := &http.Transport{Protocols: &http.Protocols{}}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	defer transport.CloseIdleConnections()
	resp, err := (&http.Client{Transport: transport, Timeout: ackTimeout}).Post("http://"+p.gate.HTTP+path, "application/json", io.MultiReader(strings.NewReader(body)))
	if err != nil {
		return 0, ""
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, string(text)
	}
	return resp.StatusCode, string(text)
}

func TestExtension_LargeBodies(t *testing.T) {
	t.Parallel()
	_, planes := extendedPlanes(t, withAgents+"bodies", extended)
	text := func(n int) string { return `"` + strings.Repeat("x", n-2) + `"` }
	for _, p := range planes {
		for _, http2 := range []bool{false, true} {
			for _, c := range []struct {
				path, body string
				status     int
				answer     string
			}{
				{"/checked", text(wire.MaxBody), 200, text(wire.MaxBody)},
				{"/checked", text(wire.MaxBody + 1), 413, "Payload Too Large"},
				{"/checked", "", 400, "the request has no body"},
				{"/filtered?n=3000000", "", 200, strings.Repeat("x", 3000000) + "hidden"},
				{"/lua", text(wire.MaxBody), 200, "1048576 1048576"},
				{"/lua", text(wire.MaxBody + 1), 413, "Payload Too Large"},
				{"/lua?n=3000000", "", 200, "0 3000006"},
				{"/lua?n=3000000&fail=1", "", 0, ""},
				{"/filtered?n=" + strconv.Itoa(extension.MaxResponse), "", 0, ""},
			} {
				if status, answer := p.posted(c.path, c.body, http2); status != c.status || answer != c.answer {
					t.Errorf("%s, HTTP/2 %v: %s with %d bytes: %d with %d bytes, want %d with %d", p.name, http2, c.path, len(c.body), status, len(answer), c.status, len(c.answer))
				}
			}
		}
	}
}

func TestExtension_RunawayCodeFailsOnlyItsOwnRequests(t *testing.T) {
	s, planes := extendedPlanes(t, withAgents+"runaway", extended)
	for _, p := range planes {
		var runaways sync.WaitGroup
		for range 8 {
			runaways.Go(func() {
				if status, _ := p.posted("/runaway", "", false); status != 500 && status != 503 {
					t.Errorf("%s: runaway code is answered %d", p.name, status)
				}
			})
		}
		for range 20 {
			if status, answer := p.posted("/lua", "x", false); status != 200 || answer != "1 1" {
				t.Errorf("%s: other code is answered %d %q", p.name, status, answer)
			}
		}
		runaways.Wait()
	}
	testwait.Until(t, "dp status names the code", func() bool {
		status, err := s.CLI(t.Context(), "", "dp", "status", "--group", withAgents+"runaway")
		return err == nil && strings.Contains(status, "serverless-pre-function of route/runaway") && strings.Contains(status, "functions[0]:1")
	})
}

func TestExtension_EnvoyWithoutItsAgent(t *testing.T) {
	t.Parallel()
	if len(envoys) == 0 {
		t.Skip("needs an Envoy: make e2e")
	}
	for group, warned := range map[string]bool{"never-had-one": true, withAgents + "stops": false} {
		s, planes := extendedPlanes(t, group, extended)
		status, err := s.CLI(t.Context(), "", "dp", "status", "--group", group)
		if err != nil || warned != strings.Contains(status, "no agent runs ") || warned != strings.Contains(status, "request-validation on route/checked") {
			t.Errorf("%s: dp status: %v\n%s", group, err, status)
		}
		for _, p := range planes[:len(planes)-1] {
			if p.agent != nil {
				p.agent.stop()
			}
			for path, want := range map[string]int{"/plain": 200, "/open": 200, "/both": 503, "/checked": 503, "/filtered": 503, "/lua": 503} {
				if got, _ := p.posted(path, `"x"`, false); got != want {
					t.Errorf("%s, %s: %s is answered %d, want %d", group, p.name, path, got, want)
				}
			}
			if p.agent == nil {
				continue
			}
			hung, err := net.Listen("unix", p.agent.socket)
			if err != nil {
				t.Fatal(err)
			}
			p.answersSoon(t, "/open", 200, `"x"`)
			p.answersSoon(t, "/checked", 504, "")
			_ = hung.Close()
			p.agent.start()
			p.answersSoon(t, "/checked", 200, `"x"`)
		}
	}
}

func TestExtension_ConsumersLimitClosesWhileTheAgentIsDown(t *testing.T) {
	t.Parallel()
	if len(envoys) == 0 {
		t.Skip("needs an Envoy: make e2e")
	}
	_, planes := extendedPlanes(t, withAgents+"consumers", `
routes: [{id: r, uri: /r, upstream: {nodes: {"127.0.0.1:%d": 1}}, plugins: {key-auth: {}}}]
consumers:
- {username: counted, plugins: {key-auth: {key: counted}, limit-count: {count: 1000, time_window: 60, policy: group}}}
- {username: paced, plugins: {key-auth: {key: paced}, limit-req: {rate: 1000, burst: 0, key: remote_addr, policy: group}}}
- {username: free, plugins: {key-auth: {key: free}}}
`)
	for _, p := range planes[:len(planes)-1] {
		expect := func(limited int) {
			for key, want := range map[string]int{"counted": limited, "paced": limited, "free": 200} {
				if got, _ := p.posted("/r?apikey="+key, "", false); got != want {
					t.Errorf("%s: %s gets %d, want %d", p.name, key, got, want)
				}
			}
		}
		expect(200)
		p.agent.stop()
		expect(503)
	}
}

func TestExtension_RouteDoesNotOpenAGlobalRule(t *testing.T) {
	t.Parallel()
	_, planes := extendedPlanes(t, "no-agent", extended+"global_rules: {hmac-auth: {}}\n")
	for _, p := range planes {
		if got, _ := p.posted("/open", "", false); got != map[bool]int{true: 401, false: 503}[p.envoy == nil] {
			t.Errorf("%s answers %d", p.name, got)
		}
	}
}

func TestExtension_RealOPA(t *testing.T) {
	t.Parallel()
	program, err := exec.LookPath("opa")
	if err != nil {
		t.Skip("needs the program opa")
	}
	policy := filepath.Join(t.TempDir(), "shop.rego")
	port, err := ports.Free()
	if err := errors.Join(err, os.WriteFile(policy, []byte(`package shop
import rego.v1
allow if {
	input.request.query.user == "alice"
	input.request.headers["content-type"] == "application/json"
	net.cidr_contains("127.0.0.0/8", input.var.remote_addr)
}
Allow := true
headers contains "unrelated" if false
status_code := 402
reason := sprintf("no %s of %s", [input.request.method, input.request.path])
`), 0o600)); err != nil {
		t.Fatal(err)
	}
	opa := exec.CommandContext(t.Context(), program, "run", "--server", "--disable-telemetry", "--addr", loopback(port), policy)
	if err := opa.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = opa.Wait() })
	_, planes := extendedPlanes(t, withAgents+"real-opa", extended+"global_rules: {opa: {policy: shop, host: 'http://"+loopback(port)+"'}}\n")
	for _, p := range planes {
		p.answersSoon(t, "/plain?user=alice", 200, `"x"`)
		p.answersSoon(t, "/plain?user=bob", 402, "no POST of /plain")
	}
}

func TestExtension_FailingDependencyReachesTheServer(t *testing.T) {
	t.Parallel()
	opa := httptest.NewServer(http.NotFoundHandler())
	defer opa.Close()
	group := withAgents + "failing-opa"
	s, planes := extendedPlanes(t, group, extended+"global_rules: {opa: {policy: shop, host: '"+opa.URL+"'}}\n")
	for _, p := range planes {
		p.answersSoon(t, "/plain", 503, "")
	}
	if err := eventually(t.Context(), ackTimeout, func() error {
		list, err := s.Fleet.ListDataPlanes(t.Context(), &musterv1.ListDataPlanesRequest{Group: group})
		for _, dp := range list.GetDataPlanes() {
			if d := dp.GetFailingDependencies(); len(d) != 1 || d[0].GetKind() != "opa" || d[0].GetAddress() != opa.URL {
				return fmt.Errorf("%s reports %v", dp.GetId(), d)
			}
		}
		return err
	}); err != nil {
		t.Error(err)
	}
}

// answersSoon posts "x" until the data plane gives an answer.
func (p *plane) answersSoon(t *testing.T, path string, status int, answer string) {
	t.Helper()
	if err := eventually(t.Context(), ackTimeout, func() error {
		if got, text := p.posted(path, `"x"`, false); got != status || text != answer {
			return fmt.Errorf("%s answers %s with %d %q, want %d %q", p.name, path, got, text, status, answer)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
}
