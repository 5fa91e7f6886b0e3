package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/wire"
)

// TestCertificates_ClosedConnectionsAreReleased has the internal listener close connections while the
// client still sends, and before it has read the response.
func TestCertificates_ClosedConnectionsAreReleased(t *testing.T) {
	t.Parallel()
	const group, size = "uploads", 900_000
	s := newSiteHere(t)
	s.group(t, group)
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, size)) }))
	t.Cleanup(backend.Close)
	planes := append(s.planes(t, group), s.oldPlanes(t, group)...)
	revision, err := s.sync(t.Context(), group, sslsNamed(t, "a", "b")+fmt.Sprintf(`
routes:
- {id: guarded, uri: /guarded, plugins: {key-auth: {}}, upstream: {nodes: {%[1]q: 1}}}
- {id: large, uri: /large, upstream: {nodes: {%[1]q: 1}}}
`, backend.Listener.Addr()))
	if err == nil {
		err = s.wait(t.Context(), group, revision, len(planes))
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range planes {
		if p.envoy == nil {
			continue
		}
		if err := p.settled(t.Context()); err != nil {
			t.Fatal(err)
		}
		// send reads the response after a pause, and returns its status and the length of its body.
		send := func(request string, pause time.Duration) (int, int64) {
			var c *tlsClient
			if err := eventually(t.Context(), ackTimeout, func() (err error) {
				c, err = dialTLS(t, "127.0.0.1", p.gate.HTTPS, "b.test")
				return err
			}); err != nil {
				t.Fatal(err)
			}
			defer c.NetConn().Close()
			_ = c.SetDeadline(time.Now().Add(ackTimeout))
			go func() { _, _ = io.WriteString(c, request) }() // a refusal interrupts it
			time.Sleep(pause)
			resp, err := http.ReadResponse(c.reader, nil)
			if err != nil {
				t.Fatalf("%s: %v", p.name, err)
			}
			defer resp.Body.Close()
			n, _ := io.Copy(io.Discard, resp.Body)
			return resp.StatusCode, n
		}
		// The pause outlasts the second for which Envoy delays a close.
		if _, n := send("GET /large HTTP/1.1\r\nHost: b.test\r\nConnection: close\r\n\r\n", 2*time.Second); n != size {
			t.Errorf("%s: a slow client got %d of %d bytes", p.name, n, size)
		}
		upload := fmt.Sprintf("POST /guarded HTTP/1.1\r\nHost: b.test\r\nContent-Length: %d\r\n\r\n%s", size, strings.Repeat("x", size))
		for range 5 {
			if status, _ := send(upload, 50*time.Millisecond); status != http.StatusUnauthorized {
				t.Errorf("%s: the upload got %d", p.name, status)
			}
		}
		if err := eventually(t.Context(), ackTimeout, func() error {
			n, err := p.envoy.Sum(t.Context(), `^cluster\.`+wire.InternalTLSCluster+`\.upstream_cx_active$`)
			if err == nil && n > 0 {
				err = fmt.Errorf("%d connections stay open", n)
			}
			return err
		}); err != nil {
			t.Errorf("%s: %v", p.name, err)
		}
	}
}
