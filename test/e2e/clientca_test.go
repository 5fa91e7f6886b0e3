package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// TestClientCA_ReplacementEndsOpenConnections keeps using a connection whose client CA is replaced. The gateway
// must refuse it and Envoy must drain it, while the connections of another ssl stay open.
func TestClientCA_ReplacementEndsOpenConnections(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	s.group(t, "mtls")
	planes := s.planes(t, "mtls")
	backend, err := upstream.Start(upstream.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(backend.Close)
	next, err := pki.New("next")
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := authority.Leaf("a.test")
	if err != nil {
		t.Fatal(err)
	}
	trust := func(ca *pki.Authority) {
		revision, err := s.sync(t.Context(), "mtls", fmt.Sprintf(`
routes: [{id: all, uri: /*, upstream: {nodes: {"%s": 1}}}]
ssls:
- {id: a, snis: [a.test], cert: %[2]q, key: %[3]q, client: {ca: %[4]q}}
- {id: b, snis: [b.test], cert: %[2]q, key: %[3]q, client: {ca: %[5]q}}
`, backend.Addr(), leaf.CertPEM, leaf.KeyPEM, ca.CertPEM, authority.CertPEM))
		if err == nil {
			err = s.wait(t.Context(), "mtls", revision, len(planes))
		}
		for _, p := range planes {
			err = cmp.Or(err, p.settled(t.Context()))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	connect := func(p *plane, host string) (c *tlsClient) {
		if err := eventually(t.Context(), ackTimeout, func() (err error) {
			c, err = dialTLS(t, "127.0.0.1", p.gate.HTTPS, host, leaf.TLS)
			return err
		}); err != nil {
			t.Fatalf("%s: %v", p.name, err)
		}
		if status, _ := c.get(t, host, "/"); status != http.StatusOK {
			t.Fatalf("%s, %s: status %d", p.name, host, status)
		}
		return c
	}

	trust(authority)
	var withdrawn, kept []*tlsClient
	for _, p := range planes {
		withdrawn, kept = append(withdrawn, connect(p, "a.test")), append(kept, connect(p, "b.test"))
	}
	trust(next)
	for i, p := range planes {
		if err := eventually(t.Context(), ackTimeout, withdrawn[i].ended); err != nil {
			t.Errorf("%s: %v", p.name, err)
		}
		if status, _ := kept[i].get(t, "b.test", "/"); status != http.StatusOK {
			t.Errorf("%s: status %d on a connection of the unchanged ssl", p.name, status)
		}
	}
}

// ended sends a request, and returns nil if the data plane has closed the connection.
func (c *tlsClient) ended() error {
	_ = c.SetDeadline(time.Now().Add(ackTimeout))
	_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: a.test\r\n\r\n") // if it fails, so does the read
	resp, err := http.ReadResponse(c.reader, nil)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	if err == nil {
		return cmp.Or(resp.Body.Close(), fmt.Errorf("the connection still gets responses: %s", resp.Status))
	}
	return nil
}
