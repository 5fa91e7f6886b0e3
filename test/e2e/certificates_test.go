package e2e

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/upstream"
)

var certificates = flag.Int("certificates", 0, "how many further ssls the groups of TestBehaviour and TestEverything have")

// sslsNamed returns a file with an ssl for NAME.test of each name.
func sslsNamed(t *testing.T, names ...string) string {
	t.Helper()
	file := &strings.Builder{}
	file.WriteString("ssls:\n")
	for _, name := range names {
		leaf, err := authority.Leaf(name + ".test")
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(file, "- {id: %s, snis: [%[1]s.test], cert: %q, key: %q}\n", name, leaf.CertPEM, leaf.KeyPEM)
	}
	return file.String()
}

// addCertificates makes sync add n ssls to every configuration.
func (s *site) addCertificates(t *testing.T, n int) {
	t.Helper()
	if n == 0 {
		return
	}
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprint("further-", i)
	}
	s.always = filepath.Join(t.TempDir(), "ssls.yaml")
	if err := os.WriteFile(s.always, []byte(sslsNamed(t, names...)), 0o600); err != nil {
		t.Fatal(err)
	}
}

// tlsClient is one HTTP/1.1 connection over TLS.
type tlsClient struct {
	*tls.Conn
	reader *bufio.Reader
}

// dialTLS connects from a loopback address and does not verify the server.
func dialTLS(t *testing.T, from, to, sni string, certificates ...tls.Certificate) (*tlsClient, error) {
	t.Helper()
	dialer := &net.Dialer{Timeout: ackTimeout, LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	conn, err := tls.DialWithDialer(dialer, "tcp", to, &tls.Config{ServerName: sni, InsecureSkipVerify: true, Certificates: certificates})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = conn.Close() })
	return &tlsClient{conn, bufio.NewReader(conn)}, nil
}

// get returns the status and the headers that reached the backend. The connection must stay open.
func (c *tlsClient) get(t *testing.T, host, path string) (int, map[string]string) {
	t.Helper()
	_ = c.SetDeadline(time.Now().Add(ackTimeout))
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: %s\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n", path, host); err != nil {
		t.Fatalf("%s: %v", c.RemoteAddr(), err)
	}
	resp, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		t.Fatalf("%s: %v", c.RemoteAddr(), err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	var echo upstream.Echo
	_ = json.Unmarshal(body, &echo) // a refusal has none
	if resp.Close {
		t.Errorf("%s closes the connection", c.RemoteAddr())
	}
	return resp.StatusCode, echo.Headers
}

// TestCertificates_Many takes a group from one certificate to a hundred and back.
func TestCertificates_Many(t *testing.T) {
	testmode.NeedLoopback(t, "127.0.0.2")
	t.Parallel()
	const client, proxy = "127.0.0.1", "127.0.0.2"
	s := newSiteHere(t)
	s.drainSeconds = 600 // so that Envoy still shows what it drains
	s.group(t, "many")
	backend, err := upstream.Start(upstream.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(backend.Close)
	planes := s.planes(t, "many")
	ssl := func(id, name, more string) string {
		leaf, err := authority.Leaf(id + ".test")
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("- {id: %s, snis: [%s], cert: %q, key: %q%s}\n", id, name, leaf.CertPEM, leaf.KeyPEM, more)
	}
	apply := func(ssls ...string) {
		t.Helper()
		revision, err := s.sync(t.Context(), "many", fmt.Sprintf(`
settings: {trusted_proxies: {addresses: [%s]}}
routes:
- {id: all, uri: /*, upstream: {nodes: {"%s": 1}}}
- {id: limited, uri: /limited, plugins: {limit-count: {count: 3, time_window: 3600}}, upstream: {nodes: {"%[2]s": 1}}}
ssls:
%s`, proxy, backend.Addr(), strings.Join(ssls, "")))
		if err == nil {
			err = s.wait(t.Context(), "many", revision, len(planes))
		}
		for _, p := range planes {
			err = cmp.Or(err, p.settled(t.Context()))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	// connect waits until a name has the certificate of an ssl: Envoy's workers follow its acknowledgement.
	connect := func(p *plane, from, sni, id string, certificates ...tls.Certificate) (c *tlsClient) {
		t.Helper()
		if err := eventually(t.Context(), ackTimeout, func() (err error) {
			if c, err = dialTLS(t, from, p.gate.HTTPS, sni, certificates...); err != nil {
				return err
			}
			return c.ConnectionState().PeerCertificates[0].VerifyHostname(id + ".test")
		}); err != nil {
			t.Fatalf("%s, %q: %v", p.name, sni, err)
		}
		return c
	}
	var open []*tlsClient
	// keep opens connections to the first ssl, and uses all that it has opened.
	keep := func() {
		t.Helper()
		for _, p := range planes {
			_, port, _ := net.SplitHostPort(p.gate.HTTPS)
			for from, want := range map[string]string{client: client, proxy: "192.0.2.1"} {
				c := connect(p, from, "first.test", "first")
				if _, h := c.get(t, "first.test", "/"); h["x-real-ip"] != want || h["x-forwarded-proto"] != "https" || h["x-forwarded-port"] != port {
					t.Errorf("%s, from %s: the backend got %v", p.name, from, h)
				}
				open = append(open, c)
			}
		}
		for _, c := range open {
			if status, _ := c.get(t, "first.test", "/"); status != http.StatusOK {
				t.Errorf("%s: status %d on an open connection", c.RemoteAddr(), status)
			}
		}
	}
	draining := func(chains int64) {
		t.Helper()
		for _, p := range planes {
			if p.envoy == nil {
				continue
			}
			chains := chains
			if !sharesManagers(p) { // each ssl has a direct chain and its copy for proxies
				chains *= 2
			}
			// The first settings replace the listener http.
			for what, most := range map[string]int64{"filter_chains": chains, "listeners": 1} {
				if n, err := p.envoy.Sum(t.Context(), `^listener_manager\.total_`+what+`_draining$`); err != nil || n > most {
					t.Errorf("%s drains %d %s, want at most %d: %v", p.name, n, what, most, err)
				}
			}
		}
	}

	first := ssl("first", "first.test", "")
	apply(first)
	keep()

	all := []string{first, ssl("wild", `"*.test"`, ""), ssl("deep", `"*.c1.test"`, ""), ssl("guarded", "guarded.test", fmt.Sprintf(", client: {ca: %q}", authority.CertPEM))}
	for i := range 100 {
		all = append(all, ssl(fmt.Sprint("c", i), fmt.Sprintf("c%d.test", i), ""))
	}
	apply(all...)
	identity, err := authority.Leaf("client")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range planes {
		for sni, id := range map[string]string{"c0.test": "c0", "C99.Test": "c99", "other.test": "wild", "b.a.c2.test": "wild", "b.a.c1.test": "deep"} {
			if status, _ := connect(p, client, sni, id).get(t, "guarded.test", "/"); status != http.StatusMisdirectedRequest {
				t.Errorf("%s: status %d for a guarded host under the name %s", p.name, status, sni)
			}
		}
		for from, want := range map[string]string{client: client, proxy: "192.0.2.1"} {
			if status, h := connect(p, from, "guarded.test", "guarded", identity.TLS).get(t, "guarded.test", "/"); status != http.StatusOK || h["x-real-ip"] != want {
				t.Errorf("%s, from %s with a client certificate: status %d, headers %v", p.name, from, status, h)
			}
		}
		for _, sni := range []string{"unknown.example", ""} {
			if _, err := dialTLS(t, client, p.gate.HTTPS, sni); err == nil {
				t.Errorf("%s accepts the name %q", p.name, sni)
			}
		}
		// The internal listener reads only Envoy's own PROXY header.
		forger := connect(p, client, "c0.test", "c0")
		fmt.Fprint(forger, "PROXY TCP4 192.0.2.7 192.0.2.8 1 2\r\nGET / HTTP/1.1\r\nHost: c0.test\r\n\r\n")
		if line, err := forger.reader.ReadString('\n'); !strings.Contains(line, " 400 ") {
			t.Errorf("%s: a PROXY header inside TLS gets %q: %v", p.name, line, err)
		}
		passed := 0
		for _, id := range []string{"first", "c1", "c2", "c3", "c4"} {
			if status, _ := connect(p, client, id+".test", id).get(t, id+".test", "/limited"); status == http.StatusOK {
				passed++
			}
		}
		want := 3
		if !sharesManagers(p) { // each ssl has its own counter
			want = 5
		}
		if passed != want {
			t.Errorf("%s: %d requests pass a limit of 3, want %d", p.name, passed, want)
		}
	}
	keep()

	all = append(all, ssl("default", `"*", named.example`, ""))
	apply(all...)
	for _, p := range planes {
		for _, sni := range []string{"unknown.example", "named.example", ""} {
			connect(p, client, sni, "default")
		}
	}
	keep()
	draining(0)

	apply(first)
	keep()
	draining(int64(len(all) + 1)) // those of the removed ssls; the one with a client CA also has a direct chain and its copy for proxies
}
