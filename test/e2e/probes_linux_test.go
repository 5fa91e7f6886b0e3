//go:build e2e

package e2e

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testdns"
	"github.com/musterhq/muster/test/e2e/pki"
)

// nodePort is a port of a strictNode. It speaks only one protocol.
type nodePort struct {
	number     int
	tls, http2 bool
}

var (
	requestPorts = map[string]nodePort{"http": {8000, false, false}, "https": {8443, true, false}, "grpc": {8001, false, true}, "grpcs": {8444, true, true}}
	plainAdmin   = nodePort{number: 9000}
	tlsAdmin     = nodePort{number: 9443, tls: true}
)

// strictNode is a node that refuses a TLS handshake without one of its names, as CDNs and many ingresses do.
// It responds with its name, the SNI and the Host, except that /healthz has the status health.
type strictNode struct {
	name, ip string
	health   int
}

// sharedNames are the server names that every strictNode accepts.
var sharedNames = []string{"shop.test", "api.test", "health.test"}

func (n strictNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/healthz" {
		w.WriteHeader(n.health)
	}
	_, _ = fmt.Fprint(w, n.name, " ", cmp.Or(r.TLS, &tls.ConnectionState{}).ServerName, " ", r.Host)
}

func (n strictNode) serve(t *testing.T, ca *pki.Authority, ports ...nodePort) {
	t.Helper()
	for _, port := range ports {
		ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", fmt.Sprintf("%s:%d", n.ip, port.number))
		if err != nil {
			t.Fatal(err)
		}
		var protocols http.Protocols
		protocols.SetHTTP1(!port.http2)
		protocols.SetHTTP2(port.http2 && port.tls)
		protocols.SetUnencryptedHTTP2(port.http2 && !port.tls)
		server := &http.Server{Handler: n, Protocols: &protocols, ErrorLog: log.New(io.Discard, "", 0), ReadHeaderTimeout: time.Minute}
		if port.tls {
			server.TLSConfig = &tls.Config{GetCertificate: n.certificate(ca), NextProtos: map[bool][]string{true: {"h2"}, false: {"http/1.1"}}[port.http2]}
			ln = tls.NewListener(ln, server.TLSConfig)
		}
		node := &httptest.Server{Listener: ln, Config: server}
		node.Start()
		t.Cleanup(func() { _ = server.Close(); node.Close() })
	}
}

func (n strictNode) certificate(ca *pki.Authority) func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.ServerName != n.name && !slices.Contains(sharedNames, hello.ServerName) {
			return nil, nil //nolint:nilnil // crypto/tls then sends unrecognized_name
		}
		leaf, err := ca.Leaf(hello.ServerName)
		if err != nil {
			return nil, err
		}
		return &leaf.TLS, nil
	}
}

var (
	wellNode = strictNode{"well.test", "127.0.0.2", http.StatusOK}
	illNode  = strictNode{"ill.test", "127.0.0.3", http.StatusServiceUnavailable}
	// closedNode has no admin ports, and goneNode no ports at all.
	closedNode = strictNode{"closed.test", "127.0.0.4", http.StatusOK}
	goneNode   = strictNode{"gone.test", "127.0.0.5", http.StatusOK}
)

// startStrictNodes starts the nodes and their name server in the test's namespaces, and returns their CA.
func startStrictNodes(t *testing.T) *pki.Authority {
	t.Helper()
	ca, err := pki.New("nodes")
	if err != nil {
		t.Fatal(err)
	}
	addresses := map[string][]string{}
	for _, n := range []strictNode{wellNode, illNode, closedNode, goneNode} {
		addresses[n.name] = []string{n.ip}
		for _, port := range requestPorts {
			if n != goneNode {
				n.serve(t, ca, port)
			}
		}
	}
	wellNode.serve(t, ca, plainAdmin, tlsAdmin)
	illNode.serve(t, ca, plainAdmin, tlsAdmin)
	serveNames(t, addresses)
	return ca
}

func serveNames(t *testing.T, addresses map[string][]string) {
	t.Helper()
	testdns.Configure(t, testdns.Start(t, "127.0.0.51", func(name string, ipv6 bool) ([]string, bool) {
		if ipv6 {
			return nil, true
		}
		return addresses[strings.TrimSuffix(name, ".")], true
	}))
}

// probeRow is an upstream with a healthy and a failing node.
type probeRow struct {
	scheme, kind, passHost string
	adminPort              bool
	// nodes is names, addresses, names+host (with the check's host), or addresses+sni (with tls.sni).
	nodes string
}

func probeRows() (rows []probeRow) {
	for _, scheme := range []string{"http", "https", "grpc", "grpcs"} {
		for _, kind := range []string{"", "http", "https", "tcp"} {
			for _, passHost := range []string{"pass", "node", "rewrite"} {
				for _, nodes := range []string{"names", "addresses", "names+host", "addresses+sni"} {
					rows = append(rows, probeRow{scheme, kind, passHost, true, nodes})
					if kind != "https" || requestPorts[scheme].tls { // no node has TLS on a plain port
						rows = append(rows, probeRow{scheme, kind, passHost, false, nodes})
					}
				}
			}
		}
	}
	return rows
}

func (r probeRow) usesTLS() bool { return requestPorts[r.scheme].tls || r.kind == "https" }

// lacksName reports whether the row needs a server name, and has none.
func (r probeRow) lacksName() bool {
	return r.usesTLS() && r.nodes == "addresses" && r.passHost != "rewrite"
}

func (r probeRow) address(n strictNode) string {
	if strings.HasPrefix(r.nodes, "names") {
		return fmt.Sprint(n.name, ":", requestPorts[r.scheme].number)
	}
	return fmt.Sprint(n.ip, ":", requestPorts[r.scheme].number)
}

// route returns the row as a line of routes.
func (r probeRow) route(id int, ca *pki.Authority) string {
	check, settings, plugins, failing := "http_path: /healthz, timeout: 20, healthy: {interval: 5}, unhealthy: {interval: 5}", "", "", illNode
	if r.kind != "" {
		check += ", type: " + r.kind
	}
	if r.adminPort {
		check += fmt.Sprint(", port: ", map[bool]nodePort{true: tlsAdmin, false: plainAdmin}[r.kind == "https"].number)
	}
	if r.nodes == "names+host" {
		check += ", host: health.test"
	}
	if r.kind == "tcp" {
		// Without api-breaker, requests would reach the healthy node even if both counted as down.
		plugins, failing = "api-breaker: {break_response_code: 502}", map[bool]strictNode{true: closedNode, false: goneNode}[r.adminPort]
	}
	if r.passHost == "rewrite" {
		settings += "upstream_host: api.test, "
	}
	if r.usesTLS() {
		settings += fmt.Sprintf("tls: {ca: %q%s}, ", ca.CertPEM, map[bool]string{true: ", sni: api.test"}[r.nodes == "addresses+sni"])
	}
	return fmt.Sprintf("- {id: r%d, uri: /r%[1]d, hosts: [shop.test], plugins: {%s}, upstream: {scheme: %s, pass_host: %s, %snodes: {%q: 1, %q: 1}, checks: {active: {%s}}}}\n",
		id, plugins, r.scheme, r.passHost, settings, r.address(wellNode), r.address(failing), check)
}

// response returns what the healthy node says to a request for shop.test.
func (r probeRow) response() string {
	host := map[string]string{"pass": "shop.test", "rewrite": "api.test", "node": r.address(wellNode)}[r.passHost]
	sni, _, _ := strings.Cut(host, ":")
	switch {
	case !requestPorts[r.scheme].tls:
		sni = ""
	case r.nodes == "addresses+sni":
		sni = "api.test"
	}
	return wellNode.name + " " + sni + " " + host
}

// startOnAllPlanes gives a new group a configuration, and returns its data planes, with the oldest Envoy, once they serve it.
func (s *site) startOnAllPlanes(t *testing.T, group, config string) []*plane {
	t.Helper()
	s.group(t, group)
	if _, err := s.sync(t.Context(), group, config); err != nil {
		t.Fatal(err)
	}
	planes := append(s.planes(t, group), s.oldPlanes(t, group)...)
	for _, p := range planes {
		if err := eventually(t.Context(), 2*time.Minute, func() error { return p.settled(t.Context()) }); err != nil {
			t.Fatal(err)
		}
	}
	return planes
}

// expectOnly reports a data plane at which several requests in a row do not get a body.
func expectOnly(t *testing.T, p *plane, path, want string) bool {
	t.Helper()
	err := eventually(t.Context(), 20*time.Second, func() error {
		for range 6 {
			if status, body, err := p.get(t.Context(), "shop.test"+path); err != nil || body != want {
				return fmt.Errorf("status %d, %q, %w; want %q", status, body, err, want)
			}
		}
		return nil
	})
	if err != nil {
		t.Errorf("%s: %s: %v", p.name, path, err)
	}
	return err == nil
}

func TestProbes_OnlyTheHealthyNodeGetsRequests(t *testing.T) {
	if !testdns.Enter(t, builtVariable+"="+muster) {
		return
	}
	ca, s, rows := startStrictNodes(t), newSiteHere(t), probeRows()
	// Requests have the route's host as their server name, and probes have no other.
	config := fmt.Sprintf("routes:\n- {id: hosts, uri: /hosts, hosts: ['*.shop.test', shop.test], upstream: {scheme: https, tls: {verify: true, ca: %q}, "+
		"nodes: {'%s:8443': 1, '%s:8443': 1}, checks: {active: {http_path: /healthz, timeout: 20}}}}\n", ca.CertPEM, wellNode.ip, illNode.ip)
	for i, r := range rows {
		if !r.lacksName() {
			config += r.route(i, ca)
		} else if _, err := s.sync(t.Context(), "default", "routes:\n"+r.route(i, ca)); err == nil || !strings.Contains(err.Error(), "the name in their certificates is unknown") {
			t.Errorf("%+v: the write ends with %v", r, err)
		}
	}
	for _, p := range s.startOnAllPlanes(t, "probes", config) {
		expectOnly(t, p, "/hosts", "well.test shop.test shop.test")
		for i, r := range rows {
			if !r.lacksName() && !expectOnly(t, p, fmt.Sprint("/r", i), r.response()) {
				t.Fatalf("the row is %+v", r)
			}
		}
	}
}

func TestProbes_StatusHasTheLastError(t *testing.T) {
	if !testdns.Enter(t, builtVariable+"="+muster) {
		return
	}
	ca, s := startStrictNodes(t), newSiteHere(t)
	frozen, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.6:8000") // the kernel completes connections
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()
	trust := fmt.Sprintf("scheme: https, tls: {ca: %q", ca.CertPEM)
	rows := []struct{ node, settings, check, want string }{
		{"ill.test:8000", "", "", "127.0.0.3:8000 active check: status 503"},
		{"127.0.0.5:8000", "", "", "127.0.0.5:8000 active check: connection refused"},
		{"127.0.0.4:8000", "", "type: tcp, port: 9000", "127.0.0.4:8000 active check: connection refused"},
		{"127.0.0.6:8000", "", "", "127.0.0.6:8000 active check: timeout after 2s"},
		{"127.0.0.2:8000", "scheme: grpc", "", "127.0.0.2:8000 active check: no valid response to HTTP/2 without TLS"},
		{"127.0.0.2:8443", "scheme: https, tls: {verify: false}", "", "127.0.0.2:8443 active check: TLS handshake without a server name: the node refuses (tls: unrecognized name)"},
		{"well.test:8443", "scheme: https", "", "127.0.0.2:8443 active check: TLS handshake for well.test: the certificate is from an unknown CA"},
		{"well.test:8443", trust + ", subject_alt_names: [other.test]}", "", "127.0.0.2:8443 active check: TLS handshake for well.test: the certificate has none of the accepted names"},
		{"well.test:8443", trust + "}", "type: https, port: 9000", "127.0.0.2:8443 active check: TLS handshake for well.test: the node does not complete it"},
	}
	config := "routes:\n"
	for i, r := range rows {
		upstream := slices.DeleteFunc([]string{r.settings, fmt.Sprintf("nodes: {%q: 1}, checks: {active: {http_path: /healthz, timeout: 2, %s}}", r.node, r.check)},
			func(s string) bool { return s == "" })
		config += fmt.Sprintf("- {id: r%d, uri: /r%[1]d, upstream: {%s}}\n", i, strings.Join(upstream, ", "))
	}
	if _, err := s.sync(t.Context(), "default", config); err != nil {
		t.Fatal(err)
	}
	s.startGateway(t, "default")
	s.startSupervised(t)
	// The status merges equal errors, so each data plane's own report is read too.
	for i, r := range rows {
		s.awaitOutput(t, fmt.Sprintf("route/r%d %s ", i, r.want), "upstream", "status")
	}
	for _, id := range []string{"envoy-0", "envoy-1"} {
		for _, r := range rows {
			_, text, _ := strings.Cut(r.want, "active check: ")
			s.awaitOutput(t, fmt.Sprintf(`"probe_error": %q`, text), "dp", "show", id, "-o", "json")
		}
	}
}
