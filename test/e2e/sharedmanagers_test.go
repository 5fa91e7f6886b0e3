package e2e

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// tenantSite is a group whose ssls have the client CAs of two tenants.
type tenantSite struct {
	*site
	t       *testing.T
	id      string
	served  []*plane
	backend string
	// cas and clients are by tenant: a and b.
	cas     map[string]*pki.Authority
	clients map[string]tls.Certificate
}

func newTenantSite(t *testing.T, s *site, group string) *tenantSite {
	t.Helper()
	s.group(t, group)
	backend, err := upstream.Start(upstream.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(backend.Close)
	ts := &tenantSite{site: s, t: t, id: group, backend: backend.Addr(), cas: map[string]*pki.Authority{}, clients: map[string]tls.Certificate{}}
	for _, tenant := range []string{"a", "b"} {
		ca, err := pki.New(tenant)
		if err != nil {
			t.Fatal(err)
		}
		leaf, err := ca.Leaf("client-" + tenant)
		if err != nil {
			t.Fatal(err)
		}
		ts.cas[tenant], ts.clients[tenant] = ca, leaf.TLS
	}
	return ts
}

// ssl returns a list entry for one name. It requires the client certificates of a tenant, unless that is empty.
func (s *tenantSite) ssl(id, name, tenant string) string {
	leaf, err := authority.Leaf("server.test")
	if err != nil {
		s.t.Fatal(err)
	}
	client := ""
	if tenant != "" {
		client = fmt.Sprintf(", client: {ca: %q}", s.cas[tenant].CertPEM)
	}
	return fmt.Sprintf("- {id: %s, snis: [%q], cert: %q, key: %q%s}\n", id, name, leaf.CertPEM, leaf.KeyPEM, client)
}

// apply syncs a file, in which UPSTREAM stands for the backend, and waits until all data planes serve it.
func (s *tenantSite) apply(config string) {
	s.t.Helper()
	revision, err := s.sync(s.t.Context(), s.id, strings.ReplaceAll(config, "UPSTREAM", fmt.Sprintf("upstream: {nodes: {%q: 1}}", s.backend)))
	if err != nil {
		s.t.Fatal(err)
	}
	s.await(revision)
}

func (s *tenantSite) await(revision uint64) {
	s.t.Helper()
	err := s.wait(s.t.Context(), s.id, revision, len(s.served))
	for _, p := range s.served {
		err = cmp.Or(err, p.settled(s.t.Context()))
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// tlsConfig names a server, and presents the certificate of a tenant whatever CA the server asks for.
func (s *tenantSite) tlsConfig(sni, tenant string) *tls.Config {
	return &tls.Config{ServerName: sni, InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return new(s.clients[tenant]), nil
	}}
}

// handshake is how a client connects.
type handshake struct {
	from, to string
	config   *tls.Config
	http2    bool
}

// client returns one that sends all requests over one connection.
func (h handshake) client() *http.Client {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(cmp.Or(h.from, "127.0.0.1"))}}
	return &http.Client{Timeout: ackTimeout, Transport: &http.Transport{
		TLSClientConfig: h.config, ForceAttemptHTTP2: h.http2, MaxConnsPerHost: 1,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, network, h.to)
		},
	}}
}

// statuses requests each HOST/PATH in turn, and returns the statuses, with 0 for a failure.
func (h handshake) statuses(ctx context.Context, targets ...string) string {
	client := h.client()
	defer client.CloseIdleConnections()
	var got []string
	for _, target := range targets {
		host, path, _ := strings.Cut(target, "/")
		status := 0
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://server.test/"+path, nil)
		req.Host = host
		if resp, err := client.Do(req); err == nil {
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
			status = resp.StatusCode
		}
		got = append(got, strconv.Itoa(status))
	}
	return strings.Join(got, " ")
}

// expect waits for statuses, because Envoy's workers follow its acknowledgement.
func (s *tenantSite) expect(h handshake, want string, targets ...string) {
	s.t.Helper()
	if err := eventually(s.t.Context(), ackTimeout, func() error {
		if got := h.statuses(s.t.Context(), targets...); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	}); err != nil {
		s.t.Errorf("%s from %q as %s, HTTP/2 %t, for %v: %v", h.to, h.from, h.config.ServerName, h.http2, targets, err)
	}
}

// lastSession offers the newest session to every server name.
type lastSession struct {
	sync.Mutex
	state *tls.ClientSessionState
}

func (c *lastSession) Get(string) (*tls.ClientSessionState, bool) {
	c.Lock()
	defer c.Unlock()
	return c.state, c.state != nil
}

func (c *lastSession) Put(_ string, state *tls.ClientSessionState) {
	c.Lock()
	defer c.Unlock()
	c.state = cmp.Or(state, c.state)
}

// firstEnvoy skips a test that has no Envoy.
func firstEnvoy(t *testing.T) envoy.Binary {
	t.Helper()
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	return envoys[0]
}

func atPort(address string, port int) string {
	host, _, _ := net.SplitHostPort(address)
	return net.JoinHostPort(host, strconv.Itoa(port))
}

func sharesManagers(p *plane) bool { return p.envoy == nil || p.name >= "envoy-1.40" }

func TestSharedManagers_ACertificateOpensOnlyItsOwnHosts(t *testing.T) {
	testmode.NeedLoopback(t, "127.0.0.2")
	t.Parallel()
	s := newTenantSite(t, newSiteHere(t), "tenants")
	s.served = append(s.planes(t, s.id), s.oldPlanes(t, s.id)...)
	port := planePorts(t)[0]
	ssls := s.ssl("a", "a.test", "a") + s.ssl("b", "b.test", "b") + s.ssl("open", "open.test", "") +
		s.ssl("wild", "*.w.test", "a") + s.ssl("wild-b", "b.w.test", "b") + s.ssl("wild-open", "open.w.test", "")
	for i := range 32 { // so that several ssls share a policy
		ssls += s.ssl(fmt.Sprint("c", i), fmt.Sprintf("c%d.test", i), "a")
	}
	s.apply(fmt.Sprintf(`
settings: {trusted_proxies: {addresses: [127.0.0.2]}}
listeners: [{id: https, port: 9443, protocol: https}, {id: other, port: %d, protocol: https, ssl_ids: [a, b, open, wild, wild-b, wild-open, c1]}]
routes:
- {id: all, uri: /*, UPSTREAM}
- {id: main, uri: /main, listener_ids: [https], plugins: {mocking: {response_status: 201, response_example: x}}, UPSTREAM}
- {id: other, uri: /other, listener_ids: [other], plugins: {mocking: {response_status: 202, response_example: x}}, UPSTREAM}
- {id: limited, uri: /limited, plugins: {limit-count: {count: 1, time_window: 3600, rejected_code: 429}}, UPSTREAM}
ssls:
%s`, port, ssls))
	hosts := []string{"a.test", "A.Test.:1", "b.test", "c1.test", "x.w.test", "b.w.test", "open.w.test", "open.test", "b.test:x"}
	for _, p := range s.served {
		for to, own := range map[string]string{p.gate.HTTPS: "201 200", atPort(p.gate.HTTPS, port): "200 202"} {
			for _, h := range []handshake{{to: to}, {to: to, http2: true}, {to: to, from: "127.0.0.2"}} {
				for _, c := range []struct{ sni, tenant, want string }{
					{"a.test", "a", "200 200 421 421 421 421 200 200 421"},
					{"c1.test", "a", "421 421 421 200 421 421 200 200 421"},
					{"x.w.test", "a", "421 421 421 421 200 421 200 200 421"},
					{"b.w.test", "b", "421 421 421 421 421 200 200 200 421"},
					{"open.w.test", "a", "421 421 421 421 421 421 200 200 421"},
				} {
					h.config = s.tlsConfig(c.sni, c.tenant)
					s.expect(h, c.want, hosts...)
					s.expect(h, own, "open.test/main", "open.test/other")
				}
				for _, tenant := range []string{"a", ""} {
					h.config = s.tlsConfig("b.test", tenant)
					s.expect(h, "0 0", "b.test", "open.test")
				}
			}
			s.checkResumption(to)
			s.checkUpstreamHeaders(to)
		}
		h, want := handshake{to: p.gate.HTTPS, config: s.tlsConfig("open.test", "")}, "200"
		if sharesManagers(p) {
			want = "429"
		}
		first := h.statuses(t.Context(), "open.test/limited")
		h.config = s.tlsConfig("b.test", "b")
		if second := h.statuses(t.Context(), "b.test/limited"); first != "200" || second != want {
			t.Errorf("%s: a limit of 1 gives %s, and %s through another ssl, want %s", p.name, first, second, want)
		}
	}
}

// checkResumption offers the session of one ssl to it and to another, without a certificate.
func (s *tenantSite) checkResumption(to string) {
	s.t.Helper()
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		sessions := &lastSession{}
		as := func(sni, tenant string) handshake {
			config := s.tlsConfig(sni, tenant)
			config.ClientSessionCache, config.MaxVersion = sessions, version
			return handshake{to: to, config: config}
		}
		s.expect(as("a.test", "a"), "200", "a.test")
		s.expect(as("a.test", ""), "200 421", "a.test", "b.test")
		s.expect(as("b.test", ""), "0", "b.test")
	}
}

// checkUpstreamHeaders checks what an upstream learns of a client with a certificate.
func (s *tenantSite) checkUpstreamHeaders(to string) {
	s.t.Helper()
	_, port, _ := net.SplitHostPort(to)
	for from, want := range map[string]string{"127.0.0.1": "127.0.0.1", "127.0.0.2": "192.0.2.1"} {
		c, err := dialTLS(s.t, from, to, "a.test", s.clients["a"])
		if err != nil {
			s.t.Fatal(err)
		}
		_, h := c.get(s.t, "a.test", "/")
		if h["x-real-ip"] != want || h["x-forwarded-proto"] != "https" || h["x-forwarded-port"] != port || strings.Contains(fmt.Sprint(h), "x-muster-") {
			s.t.Errorf("%s from %s: the backend got %v", to, from, h)
		}
	}
}

// Envoy pools the connections to an internal listener by their addresses, which a load balancer can repeat.
func TestSharedManagers_ClientsWithOneAddressKeepTheirOwnCertificates(t *testing.T) {
	t.Parallel()
	s := newTenantSite(t, newSiteHere(t), "pools")
	s.served = s.planes(t, s.id)
	port := planePorts(t)[0]
	s.apply(fmt.Sprintf("settings: {proxy_protocol: true, proxy_protocol_addresses: [127.0.0.0/8]}\nlisteners: [{id: other, port: %d, protocol: https}]\nroutes: [{id: all, uri: /*, UPSTREAM}]\nssls:\n", port) +
		s.ssl("a", "a.test", "a") + s.ssl("b", "b.test", "b") + s.ssl("open", "open.test", ""))
	connect := func(to, sni, tenant string) *tlsClient {
		var c *tls.Conn
		if err := eventually(t.Context(), ackTimeout, func() error {
			conn, err := net.Dial("tcp", to)
			if err != nil {
				return err
			}
			t.Cleanup(func() { _ = conn.Close() })
			fmt.Fprint(conn, "PROXY TCP4 192.0.2.7 192.0.2.8 1000 443\r\n")
			c = tls.Client(conn, s.tlsConfig(sni, tenant))
			return c.HandshakeContext(t.Context())
		}); err != nil {
			t.Fatal(err)
		}
		return &tlsClient{c, bufio.NewReader(c)}
	}
	for _, p := range s.served {
		for _, to := range []string{p.gate.HTTPS, atPort(p.gate.HTTPS, port)} {
			for range 8 { // each worker has its own pools
				for _, c := range []struct {
					sni, tenant string
					want        int
				}{{"a.test", "a", http.StatusOK}, {"b.test", "b", http.StatusMisdirectedRequest}, {"open.test", "", http.StatusMisdirectedRequest}} {
					if status, _ := connect(to, c.sni, c.tenant).get(t, "a.test", "/"); status != c.want {
						t.Fatalf("%s, %s: status %d for a.test under the name %s", p.name, to, status, c.sni)
					}
				}
			}
		}
	}
}

// The proxy of a chain with a client CA buffers what arrives before it has connected, and must deliver all that precedes a close.
func TestSharedManagers_ShortConnectionsLoseNoData(t *testing.T) {
	t.Parallel()
	const size = 900_000
	s := newTenantSite(t, newSiteHere(t), "short")
	s.served = []*plane{s.startEnvoyAt(t, s.id, firstEnvoy(t), "127.0.0.10")}
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	}))
	t.Cleanup(backend.Close)
	s.backend = backend.Listener.Addr().String()
	s.apply("routes: [{id: all, uri: /*, UPSTREAM}]\nssls:\n" + s.ssl("a", "a.test", "a") + s.ssl("b", "b.test", "b"))
	h := handshake{to: s.served[0].gate.HTTPS, config: s.tlsConfig("a.test", "a")}
	s.expect(h, "200", "a.test")
	client := h.client()
	for i := range 300 {
		body := strings.Repeat("x", []int{size, 1, 1, 1, 1}[i%5])
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://a.test/", strings.NewReader(body))
		req.Close = true
		resp, err := client.Do(req)
		if err != nil {
			t.Fatalf("request %d: %v", i, err)
		}
		got, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || string(got) != body {
			t.Fatalf("request %d: %d of %d bytes: %v", i, len(got), len(body), err)
		}
	}
}

// A client can delay the end of its handshake until the port belongs to another listener.
func TestSharedManagers_AHandshakeKeepsItsListener(t *testing.T) {
	t.Parallel()
	site := newSiteHere(t)
	site.drainSeconds = 600
	s := newTenantSite(t, site, "handover")
	s.served = []*plane{s.startEnvoyAt(t, s.id, firstEnvoy(t), "127.0.0.10")}
	port := planePorts(t)[0]
	to := atPort(s.served[0].gate.HTTPS, port)
	giveTo := func(tenant string) {
		ssls := s.ssl(tenant+"1", "one.test", tenant) + s.ssl(tenant+"2", "two.test", tenant)
		s.apply(fmt.Sprintf(`
listeners: [{id: %s, port: %d, protocol: https, ssl_ids: [%[1]s1, %[1]s2]}]
routes: [{id: %[1]s, uri: /*, listener_ids: [%[1]s], UPSTREAM}]
ssls:
`, tenant, port) + strings.ReplaceAll(ssls, "snis:", "type: listener, snis:"))
		s.expect(handshake{to: to, config: s.tlsConfig("two.test", tenant)}, "200", "other.test")
	}
	giveTo("a")
	config := s.tlsConfig("two.test", "a")
	present := config.GetClientCertificate
	config.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		giveTo("b")
		return present(request)
	}
	conn, err := tls.Dial("tcp", to, config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if status, _ := (&tlsClient{conn, bufio.NewReader(conn)}).get(t, "other.test", "/"); status != http.StatusNotFound {
		t.Errorf("status %d for a route of the next listener", status)
	}
}

func TestSharedManagers_AChangedCAClosesItsConnections(t *testing.T) {
	t.Parallel()
	site := newSiteHere(t)
	site.drainSeconds = 1
	s := newTenantSite(t, site, "changed-ca")
	s.served = []*plane{s.startEnvoyAt(t, s.id, firstEnvoy(t), "127.0.0.10")}
	const routes = "routes: [{id: all, uri: /*, UPSTREAM}]\nssls:\n"
	s.apply(routes + s.ssl("a", "a.test", "a") + s.ssl("b", "b.test", "b"))
	open := map[string]*tlsClient{}
	for _, tenant := range []string{"a", "b"} {
		to, host := s.served[0].gate.HTTPS, tenant+".test"
		s.expect(handshake{to: to, config: s.tlsConfig(host, tenant)}, "200", host)
		c, err := dialTLS(t, "127.0.0.1", to, host, s.clients[tenant])
		if err != nil {
			t.Fatal(err)
		}
		c.get(t, host, "/")
		open[tenant] = c
	}
	s.apply(routes + s.ssl("a", "a.test", "a") + s.ssl("b", "b.test", "a"))
	if _, err := open["b"].reader.ReadByte(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the connection of the earlier CA is still open: %v", err)
	}
	if status, _ := open["a"].get(t, "a.test", "/"); status != http.StatusOK {
		t.Errorf("status %d on the connection of the other ssl", status)
	}
}

// TestSharedManagers_ChangesFailNoConnection opens connections while a listener gains and
// loses its internal listener.
func TestSharedManagers_ChangesFailNoConnection(t *testing.T) {
	t.Parallel()
	site := newSiteHere(t)
	site.drainSeconds = 5
	s := newTenantSite(t, site, "changes")
	sotw := firstEnvoy(t)
	sotw.SotW = true
	for i, binary := range []envoy.Binary{firstEnvoy(t), sotw} {
		s.served = append(s.served, s.startEnvoyAt(t, s.id, binary, fmt.Sprint("127.0.0.", 10+i)))
	}
	port := planePorts(t)[0]
	offer := func(ssls string) {
		t.Helper()
		s.apply(fmt.Sprintf("listeners: [{id: other, port: %d, protocol: https, ssl_ids: [%s]}]\nroutes: [{id: all, uri: /*, UPSTREAM}]\nssls:\n", port, ssls) +
			s.ssl("a", "a.test", "a") + s.ssl("b", "b.test", "b") + s.ssl("open", "open.test", ""))
	}
	offer("a, b")
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for _, p := range s.served {
		for _, to := range []string{p.gate.HTTPS, atPort(p.gate.HTTPS, port)} {
			h := handshake{to: to, config: s.tlsConfig("a.test", "a")}
			s.expect(h, "200", "a.test")
			clients.Go(func() {
				for ctx.Err() == nil {
					if got := h.statuses(t.Context(), "a.test"); got != "200" {
						t.Errorf("%s, %s: status %s", p.name, to, got)
					}
				}
			})
		}
	}
	for range 3 {
		offer("a")
		offer("a, open")
	}
}
