package gateway

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"syscall"

	"github.com/musterhq/muster/internal/node"
)

// prober makes the active checks of one endpoint, on connections that carry no requests. It is not safe for concurrent use.
type prober struct {
	check     *healthCheck
	dialer    dialer
	target    target
	host      string          // the Host of an HTTP check
	transport *http.Transport // nil for a TCP check
	// conn is the transport's latest connection. Over HTTP/2, CloseIdleConnections misses one whose request has just been canceled.
	conn atomic.Pointer[net.Conn]
}

// newProber returns a prober whose connections end with ctx. The caller must close it.
func (g *Gateway) newProber(ctx context.Context, cfg *clusterConfig, e *endpoint) *prober {
	check := cfg.check
	p := &prober{
		check: check, target: target{address: e.checkAddress()},
		dialer: dialer{gw: g, lifetime: ctx, timeout: check.timeout, tls: check.tls},
	}
	if check.tls != nil && check.tls.autoHost {
		p.target.serverName = serverNameOf(e.hostname)
	}
	if check.http != nil {
		p.host = cmp.Or(e.checkHost, check.http.host, e.hostname, cfg.name) // as in Envoy
		p.transport = newRoundTripper(p.dialer, &transportConfig{http2: check.http.http2, maxHeaderBytes: cfg.transport.maxHeaderBytes})
		p.transport.ReadBufferSize, p.transport.WriteBufferSize = 0, 0 // the defaults, which are smaller
		dial := p.transport.DialContext
		p.transport.DialContext = func(request context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(request, network, address)
			if err == nil {
				p.keep(conn)
			}
			return conn, err
		}
		p.transport.DialTLSContext = p.transport.DialContext
	}
	return p
}

// keep makes a new connection the prober's only one. A dial can outlast its probe, and the prober.
func (p *prober) keep(conn net.Conn) {
	if old := p.conn.Swap(&conn); old != nil {
		_ = (*old).Close()
	}
	if p.dialer.lifetime.Err() != nil {
		p.close()
	}
}

// close closes the prober's connection. A later probe makes a new one.
func (p *prober) close() {
	if conn := p.conn.Swap(nil); conn != nil {
		_ = (*conn).Close()
	}
}

// run makes one check.
func (p *prober) run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(withTarget(ctx, p.target), p.check.timeout)
	defer cancel()
	if p.transport != nil {
		return p.request(ctx)
	}
	conn, err := p.dialer.dial(ctx, "tcp", p.target.address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// statusError is a status that fails a check.
type statusError struct {
	status int
	final  bool // the host is unhealthy at once
}

func (e *statusError) Error() string { return fmt.Sprintf("status %d", e.status) }

func (p *prober) request(ctx context.Context) error {
	h := p.check.http
	u := &url.URL{Scheme: "http", Host: p.target.address}
	if p.check.tls != nil {
		u.Scheme = "https"
	}
	u.Opaque, u.RawQuery, _ = cutQuery(cmp.Or(h.path, "/"))
	req := (&http.Request{Method: h.method, URL: u, Header: http.Header{"User-Agent": {"muster-gateway/hc"}}, Host: p.host}).WithContext(ctx)
	for _, m := range h.headers {
		req.Header[m.name] = []string{m.value.literal}
	}
	resp, err := p.transport.RoundTrip(req)
	if err != nil {
		p.close() // a request that times out leaves its HTTP/2 connection in the pool
		return err
	}
	defer resp.Body.Close()
	// Read a little, so that the connection can be used again.
	if _, err := io.CopyN(io.Discard, resp.Body, 1<<16); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if status := int64(resp.StatusCode); !h.expects(status) {
		return &statusError{status: resp.StatusCode, final: !inRanges(h.retriable, status)}
	}
	return nil
}

// explain says why a check has failed. The text is the same for each failure of a kind, so that reports do not change with every
// probe. It quotes nothing that the node has sent, since everybody who sees the group can read it.
func (p *prober) explain(err error) string {
	if status, ok := errors.AsType[*statusError](err); ok {
		return status.Error()
	}
	dial, notConnected := errors.AsType[*dialError](err)
	switch {
	case errors.Is(err, context.DeadlineExceeded) || (notConnected && dial.timeout):
		return node.TimeoutError(p.check.timeout)
	case errors.Is(err, errHandshake):
		return node.HandshakeError(p.serverName(), explainHandshake(err))
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok && notConnected {
		return errno.Error()
	}
	switch {
	case notConnected:
		return "no connection"
	case p.check.tls != nil && tlsAlert(err) != "": // with TLS 1.3, a node refuses the client's certificate after the handshake
		return "TLS: " + tlsAlert(err)
	}
	protocol := "HTTP/1.1"
	if p.check.http != nil && p.check.http.http2 {
		protocol = "HTTP/2"
	}
	if p.check.tls == nil {
		protocol += " without TLS"
	}
	return "no valid response to " + protocol
}

// serverName returns the SNI that probes send, if any.
func (p *prober) serverName() string {
	if name := cmp.Or(p.target.serverName, p.check.tls.sni); !isAddress(name) {
		return name
	}
	return ""
}

func explainHandshake(err error) string {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "the certificate is from an unknown CA"
	}
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	switch {
	case isInvalid && invalid.Reason == x509.Expired:
		return "the certificate has expired or is not yet valid"
	case errors.Is(err, errNoNameMatches):
		return "the certificate has none of the accepted names"
	case errors.Is(err, errPeerCertificate):
		return "the certificate is invalid"
	}
	return cmp.Or(tlsAlert(err), "the node does not complete it")
}

// tlsAlert describes the alert that a peer has sent, and is empty for other errors.
func tlsAlert(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return "the node refuses (" + op.Err.Error() + ")"
	}
	return ""
}
