package e2e

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testcert"
	plugins "github.com/musterhq/muster/server/compile/plugin"
)

// stranger is a TLS server with a self-signed certificate. It only counts handshakes, so it can stand for any protocol.
type stranger struct {
	port              string
	accepted, refused atomic.Int64
}

func startStranger(t *testing.T, pair testcert.Pair) *stranger {
	t.Helper()
	cert, err := tls.X509KeyPair([]byte(pair.Cert), []byte(pair.Key))
	if err != nil {
		t.Fatal(err)
	}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &stranger{port: strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)}
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { s.shakeHands(t.Context(), conn, cert) })
		}
	})
	return s
}

func (s *stranger) shakeHands(ctx context.Context, conn net.Conn, cert tls.Certificate) {
	defer conn.Close()
	greeted := false
	err := tls.Server(conn, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		greeted = true
		return &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: hello.SupportedProtos}, nil
	}}).HandshakeContext(ctx)
	if err == nil {
		s.accepted.Add(1)
	} else if greeted {
		s.refused.Add(1)
	}
}

// expect calls provoke until the client has connected, and fails the test unless the client has decided as wanted.
func (s *stranger) expect(t *testing.T, client string, trusted bool, provoke func()) {
	t.Helper()
	err := eventually(t.Context(), time.Minute, func() error {
		if s.accepted.Load() > 0 || (!trusted && s.refused.Load() > 0) {
			return nil
		}
		provoke()
		return fmt.Errorf("it has accepted no handshake, and refused %d", s.refused.Load())
	})
	if err != nil {
		t.Errorf("%s: %v", client, err)
	} else if !trusted && s.accepted.Load() > 0 {
		t.Errorf("%s trusts a stranger", client)
	}
}

// groupClients has the TLS clients that a group configures. A name begins with the plugin, if there is one.
//
// A value has the fields of a route or, after a line break, sections of a file. $PORT is that of the peer, $FREE a free one,
// $BACKEND that of a plain server, and $CA(FIELD) the field with the peer's CA, or nothing.
func groupClients() map[string]string {
	const (
		url   = `"https://localhost:$PORT"`
		nodes = `nodes: {"localhost:$PORT": 1}`
		named = nodes + `, tls: {$CA(ca)}`
		tcp   = `host: localhost, port: $PORT, tls: true, batch_max_size: 1, $CA(ssl_ca)`
		redis = `policy: redis, redis_host: localhost, redis_port: $PORT, redis_ssl: true, $CA(redis_ssl_ca)`
		count = `count: 1000, time_window: 1`
	)
	clients := map[string]string{
		"upstream":               `upstream: {scheme: https, ` + named + `}`,
		"upstream with grpcs":    `upstream: {scheme: grpcs, ` + named + `}`,
		"upstream with its host": `upstream: {scheme: https, pass_host: node, ` + named + `}`,
		"upstream rewritten":     `upstream: {scheme: https, pass_host: rewrite, upstream_host: localhost, nodes: {"127.0.0.1:$PORT": 1}, tls: {$CA(ca)}}`,
		"upstream by sni":        `upstream: {scheme: https, nodes: {"127.0.0.1:$PORT": 1}, tls: {sni: localhost, $CA(ca)}}`,
		"upstream's probes":      `methods: [PUT], upstream: {scheme: https, checks: {active: {}}, ` + named + `}`,
		"upstream of a stream":   "\nstream_routes: [{id: stream, server_port: $FREE, upstream: {scheme: tls, " + named + "}}]",
		"access log":             "\nsettings: {access_log: {otlp_endpoint: " + url + ", $CA(otlp_ca)}}",
		"opentelemetry": "plugins: {opentelemetry: {sampler: {name: always_on}}}" +
			"\nplugin_metadata: {opentelemetry: {collector: {address: " + url + ", $CA(ssl_ca)}}}",
	}
	for name, config := range map[string]string{
		"auth-request":         `uri: ` + url + `, $CA(ssl_ca)`,
		"authz-keycloak":       `token_endpoint: ` + url + `, client_id: a, permissions: [a], $CA(ssl_ca)`,
		"elasticsearch-logger": `endpoint_addrs: [` + url + `], field: {index: a}, batch_max_size: 1, $CA(ssl_ca)`,
		"forward-auth":         `uri: ` + url + `, $CA(ssl_ca)`,
		"http-logger":          `uri: ` + url + `, batch_max_size: 1, $CA(ssl_ca)`,
		"kafka-logger":         `brokers: [{host: localhost, port: $PORT}], kafka_topic: a, batch_max_size: 1, tls: {$CA(ca)}`,
		"limit-conn":           `conn: 100, burst: 0, default_conn_delay: 1, key: remote_addr, ` + redis,
		"limit-count":          count + `, ` + redis,
		"limit-count cluster":  count + `, policy: redis-cluster, redis_cluster_nodes: ["localhost:$PORT"], redis_cluster_ssl: true, $CA(redis_ssl_ca)`,
		"limit-count sentinel": count + `, policy: redis-sentinel, redis_sentinels: [{host: localhost, port: $PORT}], redis_master_name: a, redis_ssl: true, $CA(redis_ssl_ca)`,
		"limit-req":            `rate: 1000, burst: 0, key: remote_addr, ` + redis,
		"loki-logger":          `endpoint_addrs: [` + url + `], batch_max_size: 1, $CA(ssl_ca)`,
		"opa":                  `host: ` + url + `, policy: a, $CA(ssl_ca)`,
		"openid-connect keys": `bearer_only: true, client_id: a, discovery: "https://localhost:$PORT/.well-known/openid-configuration", jwks_uri: ` + url +
			`, claim_validator: {issuer: {valid_issuers: [issuer]}}, $CA(ssl_ca)`,
		"openid-connect introspection": `bearer_only: true, client_id: a, client_secret: b, introspect: true, introspection_endpoint: ` + url + `, $CA(ssl_ca)`,
		"openid-connect login": `client_id: a, client_secret: b, discovery: "https://localhost:$PORT/.well-known/openid-configuration", token_endpoint: ` + url +
			`, authorization_endpoint: "https://login.test/", jwks_uri: "http://127.0.0.1:$BACKEND/", redirect_uri: /$PORT/back, logout_path: /$PORT/out` +
			`, claim_validator: {issuer: {valid_issuers: [issuer]}}, $CA(ssl_ca)`,
		"otlp-logger":   `uri: ` + url + `, batch_max_size: 1, $CA(ssl_ca)`,
		"proxy-mirror":  `host: ` + url + `, $CA(ssl_ca)`,
		"syslog":        tcp,
		"tcp-logger":    tcp,
		"traffic-split": `rules: [{weighted_upstreams: [{upstream: {scheme: https, ` + named + `}}]}]`,
		"zipkin":        `endpoint: ` + url + `, sample_ratio: 1, $CA(ssl_ca)`,
	} {
		clients[name] = "plugins: {" + strings.Fields(name)[0] + ": {" + config + "}}"
	}
	return clients
}

// TestStrangers_EveryPluginIsCovered fails for a plugin that has an address or a field for TLS, and no entry in groupClients.
func TestStrangers_EveryPluginIsCovered(t *testing.T) {
	t.Parallel()
	withoutTLS := []string{"affinity-cookie", "htpasswd-auth", "proxy-rewrite", "real-ip", "udp-logger"}
	covered := map[string]bool{}
	for name := range groupClients() {
		covered[strings.Fields(name)[0]] = true
	}
	aboutTLS := regexp.MustCompile(`(^|_)(ssl|tls)(_|$)`)
	for _, p := range plugins.All() {
		connects := p.Environment.Needed != ""
		for _, schema := range p.Schemas {
			connects = connects || slices.ContainsFunc(slices.Collect(maps.Keys(schema.Properties)), aboutTLS.MatchString)
		}
		if connects && !covered[p.Name] && !slices.Contains(withoutTLS, p.Name) {
			t.Errorf("%s may connect to a service: add it to groupClients, or to withoutTLS", p.Name)
		}
	}
}

// TestStrangers_DataPlanesTrustNone has each client of each kind of data plane connect to a peer with a self-signed certificate.
func TestStrangers_DataPlanesTrustNone(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	s.agents = true
	starts := map[string]func(t *testing.T, group string) *plane{
		"gateway": func(t *testing.T, group string) *plane { return s.startGateway(t, group) },
	}
	for _, binary := range envoys {
		starts["envoy-"+binary.Name()] = func(t *testing.T, group string) *plane { return s.startEnvoyAt(t, group, binary, "127.0.0.1") }
	}
	right, wrong := testcert.New(t, time.Hour, "stranger", "localhost"), testcert.New(t, time.Hour, "stranger", "other.test")
	groups := 0
	for name, start := range starts {
		for _, c := range []struct {
			name    string
			peer    testcert.Pair
			ca      string
			trusted bool
		}{{"by default", right, "", false}, {"with its CA", right, right.Cert, true}, {"with its CA and another name", wrong, wrong.Cert, false}} {
			groups++
			group := fmt.Sprint("strangers-", groups)
			t.Run(name+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				s.group(t, group)
				p, stream := start(t, group), strconv.Itoa(planePorts(t)[0])
				config, peers := strangersConfig(t, c.peer, c.ca, stream)
				revision, err := s.sync(t.Context(), group, config)
				if err == nil {
					err = s.wait(t.Context(), group, revision, 1)
				}
				if err != nil {
					t.Fatal(err)
				}
				for client, peer := range peers {
					peer.expect(t, client, c.trusted, func() {
						if client == "openid-connect login" {
							returnFromLogin(t.Context(), p, peer)
						} else {
							provoke(t.Context(), p, peer, stream)
						}
					})
				}
			})
		}
	}
}

// strangersConfig starts a peer for each of groupClients, and returns a file with a route /PORT for each.
func strangersConfig(t *testing.T, pair testcert.Pair, ca, free string) (string, map[string]*stranger) {
	t.Helper()
	backend := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(backend.Close)
	routes := fmt.Sprintf("services: [{id: all, upstream: {nodes: {%q: 1}}}]\nroutes:\n", backend.Listener.Addr())
	var sections strings.Builder
	peers, caField := map[string]*stranger{}, regexp.MustCompile(`\$CA\((\w+)\)`)
	for client, text := range groupClients() {
		peers[client] = startStranger(t, pair)
		if ca == "" {
			text = caField.ReplaceAllString(text, "")
		}
		text = strings.NewReplacer("$PORT", peers[client].port, "$FREE", free, "127.0.0.1:$BACKEND", backend.Listener.Addr().String()).Replace(caField.ReplaceAllString(text, "${1}: "+strconv.Quote(ca)))
		fields, section, _ := strings.Cut(text, "\n")
		routes += fmt.Sprintf("- {id: r%s, service_id: all, uris: [/%[1]s, /%[1]s/*], %s}\n", peers[client].port, cmp.Or(fields, "desc: none"))
		sections.WriteString(section + "\n")
	}
	return routes + sections.String(), peers
}

// provoke sends a request to the route of a peer, and connects to the stream route. Only the peer's counts matter.
func provoke(ctx context.Context, p *plane, peer *stranger, stream string) {
	encode := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
	token := encode(`{"alg":"RS256","kid":"a"}`) + "." + encode(`{"iss":"issuer","aud":"a","exp":4000000000}`) + "." + encode("signature")
	_, _, _ = p.get(ctx, "other.test/"+peer.port, "Authorization", "Bearer "+token)
	if conn, err := new(net.Dialer).DialContext(ctx, "tcp", "127.0.0.1:"+stream); err == nil {
		_ = conn.SetReadDeadline(time.Now().Add(time.Second))
		_, _ = conn.Read(make([]byte, 1)) // until the data plane has given up on its node
		_ = conn.Close()
	}
}

// returnFromLogin begins a browser's login at the route of a peer, and comes back with a code without visiting the provider.
func returnFromLogin(ctx context.Context, p *plane, peer *stranger) {
	get := func(path string, cookies []*http.Cookie) (location string, set []*http.Cookie) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.gate.HTTP+"/"+peer.port+path, nil)
		if err != nil {
			return "", nil
		}
		req.Host, req.Close = "localhost", true
		for _, cookie := range cookies {
			req.AddCookie(cookie)
		}
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			return "", nil
		}
		defer resp.Body.Close()
		return resp.Header.Get("Location"), resp.Cookies()
	}
	location, cookies := get("", nil)
	get("/back?code=a&"+regexp.MustCompile(`state=[^&]*`).FindString(location), cookies)
}
