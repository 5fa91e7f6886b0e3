package gateway

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/internal/ttlguard"
)

// upstreamConn is an HTTP/1.1 connection to an upstream. When a connection ends without
// an answer, net/http sends a GET again. upstreamConn prevents that once any byte of the
// request was written, as the endpoint may have seen it.
type upstreamConn struct {
	net.Conn
	requests atomic.Int64
	ended    atomic.Bool // reading has failed, so writing fails too
	wrote    atomic.Bool // some of the current request
	// waiting cancels the current request. It is nil once the answer has begun.
	waiting atomic.Pointer[context.CancelCauseFunc]
	// implied is the current request's, and gets http1.ImpliesCacheControl of its response.
	implied atomic.Pointer[atomic.Bool]
}

// begin starts a new request.
func (c *upstreamConn) begin(cancel *context.CancelCauseFunc) {
	c.wrote.Store(false)
	c.waiting.Store(cancel)
}

// Read implements net.Conn. The transport also reads between requests.
func (c *upstreamConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		if c.waiting.Load() != nil {
			if c.waiting.Store(nil); http1.HasOldChunks(b[:n]) {
				return 0, http1.ErrOldChunks
			}
			if implied := c.implied.Load(); implied != nil {
				implied.Store(http1.ImpliesCacheControl(b[:n]))
			}
		}
		return n, err
	}
	if err != nil {
		// Read and Write each set their own flag before they read the other's.
		c.ended.Store(true)
		if cancel := c.waiting.Swap(nil); cancel != nil && c.wrote.Load() {
			(*cancel)(errReset)
		}
	}
	return n, err
}

// Write implements net.Conn.
func (c *upstreamConn) Write(b []byte) (int, error) {
	if !c.wrote.Load() {
		c.wrote.Store(true)
	}
	if c.ended.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// roundTrip sends a request; cancel ends ctx. Over HTTP/1.1 it is sent again only if none
// of it was written, and the connection is closed after maxRequests.
func (t *transport) roundTrip(ctx context.Context, req *http.Request, cancel context.CancelCauseFunc) (*http.Response, error) {
	if t.cfg.http2 {
		return t.rt.RoundTrip(req.WithContext(ctx))
	}
	if body, ok := req.Body.(*replayReader); t.direct != nil && (req.Body == nil || ok && body.body.small) && req.Header["Upgrade"] == nil {
		return t.direct.roundTrip(ctx, req)
	}
	if t.cfg.maxRequests > 0 {
		req.Header = req.Header.Clone() // GotConn changes it
	}
	h := req.Header
	var implied atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		c, ok := info.Conn.(*upstreamConn)
		if !ok {
			return
		}
		c.implied.Store(&implied)
		c.begin(&cancel)
		if t.cfg.maxRequests > 0 && c.requests.Add(1) >= t.cfg.maxRequests {
			// GotConn runs before the headers are written. Setting req.Close would have no
			// effect: the transport works on a copy.
			h["Connection"] = []string{"close"}
		}
	}}
	resp, err := t.rt.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, trace)))
	if err == nil && implied.Load() {
		delete(resp.Header, "Cache-Control")
	}
	return resp, err
}

// dialTCP connects to an upstream. A connection for traffic counts against the limit on descriptors; others,
// such as health checks, use the reserve.
func (g *Gateway) dialTCP(ctx context.Context, network, addr string, traffic bool) (net.Conn, error) {
	dial := g.resolver.Dialer(net.Dialer{KeepAlive: 30 * time.Second, Control: ttlguard.Lower})
	if !traffic {
		return dial(ctx, network, addr)
	}
	a := g.admission
	if !a.admitUpstream() {
		return nil, errOverloaded
	}
	a.upstreams.Add(1)
	conn, err := dial(ctx, network, addr)
	if tcp, ok := conn.(*net.TCPConn); ok {
		g.stats.connects.Add(1)
		return &countedConn{tcp, sync.OnceFunc(func() { a.upstreams.Add(-1) })}, nil
	}
	a.upstreams.Add(-1)
	if outOfDescriptors(err) {
		a.shed(descriptors)
		return nil, errOverloaded
	}
	g.stats.failedConnects.Add(1)
	return conn, err
}

// countedConn calls closed when it is closed.
type countedConn struct {
	*net.TCPConn
	closed func()
}

// Close implements net.Conn.
func (c *countedConn) Close() error {
	c.closed()
	return c.TCPConn.Close()
}
