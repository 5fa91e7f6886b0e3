package gateway

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/internal/ttlguard"
)

// trip is one request to one node, as the transport sees it.
type trip struct {
	ctx       context.Context
	cancel    context.CancelCauseFunc // ends ctx
	connected func()                  // called when the request has a connection; may be nil

	sent     atomic.Bool // the node may have seen some of the request
	answered atomic.Bool // its HTTP/1.1 response has begun
	implied  atomic.Bool // http1.ImpliesCacheControl of that response
	// body is the reader that net/http sends over HTTP/1.1, if any.
	body atomic.Pointer[replayReader]
}

func (t *trip) gotConn() {
	if t.connected != nil {
		t.connected()
	}
}

// upstreamConn is an HTTP/1.1 connection to an upstream. It corrects three habits of net/http:
//
//   - When a connection ends without a response, net/http sends a GET again, although the node may have seen it.
//   - When a write fails, it drops a response that the node sent before closing the connection.
//   - When a connection ends, it waits for the next bytes of the request's body.
type upstreamConn struct {
	net.Conn
	requests atomic.Int64
	ended    atomic.Pointer[error] // why reading has failed, so that writing fails too
	current  atomic.Pointer[trip]  // nil between requests, and for the gateway's own
}

// Read implements net.Conn. The transport also reads between requests.
func (c *upstreamConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n == 0 && err != nil {
		cause := err
		c.ended.Store(&cause) // Read and Write each set their own flag before they read the other's
	}
	switch t := c.current.Load(); {
	case t == nil || t.answered.Load():
	case n > 0:
		t.answered.Store(true)
		if http1.HasOldChunks(b[:n]) {
			return 0, http1.ErrOldChunks
		}
		t.implied.Store(http1.ImpliesCacheControl(b[:n]))
	case err != nil && t.sent.Load():
		t.cancel(err)
	}
	return n, err
}

// Write implements net.Conn.
func (c *upstreamConn) Write(b []byte) (n int, err error) {
	t := c.current.Load()
	again := t != nil && t.sent.Swap(true)
	if cause := c.ended.Load(); cause != nil {
		err = fmt.Errorf("%w: %w", net.ErrClosed, *cause)
	} else {
		n, err = c.Conn.Write(b)
	}
	if err == nil || t == nil {
		return n, err
	}
	if !again && n == 0 {
		t.sent.Store(false)
	} else if body := t.body.Load(); body != nil {
		<-body.ctx.Done() // net/http closes the connection once it has read the response, or failed to
	}
	return n, err
}

// ReadFrom is how net/http sends a body of known length. It takes fewer system calls and copies than io.Copy.
func (c *upstreamConn) ReadFrom(body io.Reader) (int64, error) {
	size := int64(sizedUploadBuffer)
	if sized, ok := body.(*io.LimitedReader); ok {
		size = max(1, min(size, sized.N))
	}
	buf := make([]byte, size)
	if t := c.current.Load(); t != nil && t.body.Load() != nil {
		t.body.Load().lend(buf)
	}
	return io.CopyBuffer(struct{ io.Writer }{c}, body, buf)
}

// Close implements net.Conn. It ends the reading of the request's body.
func (c *upstreamConn) Close() error {
	if t := c.current.Load(); t != nil && t.sent.Load() {
		if body := t.body.Load(); body != nil {
			// net/http reports the reader's error instead of its own.
			cause := errReset
			if t.answered.Load() && c.ended.Load() == nil {
				cause = errProtocol
			}
			body.cancel(cause)
		}
	}
	return c.Conn.Close()
}

// roundTrip sends a request; ctx is that of the trip, or derived from it. Over HTTP/1.1 the request is sent again
// only if none of it was written, and the connection is closed after maxRequests.
func (t *transport) roundTrip(ctx context.Context, req *http.Request, trip *trip) (*http.Response, error) {
	if t.cfg.http2 {
		trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) {
			trip.sent.Store(true) // streams share their writes
			trip.gotConn()
		}}
		return t.rt.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, trace)))
	}
	body, _ := req.Body.(*replayReader)
	if t.direct != nil && (body == nil || body.body.small) && req.Header["Upgrade"] == nil {
		return t.direct.roundTrip(ctx, req, trip)
	}
	h := http1.TransportHeader(req)
	req.Header = h
	var conn *upstreamConn
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		trip.gotConn()
		conn = info.Conn.(*upstreamConn)
		if body != nil {
			trip.body.Store(body.body.currentReader()) // GetBody may have replaced it
		}
		conn.current.Store(trip)
		if t.cfg.maxRequests > 0 && conn.requests.Add(1) >= t.cfg.maxRequests {
			// GotConn runs before the headers are written. Setting req.Close would have no
			// effect: the transport works on a copy.
			h["Connection"] = []string{"close"}
		}
	}}
	trace.PutIdleConn = func(error) { conn.current.CompareAndSwap(trip, nil) } // an idle connection holds no body
	resp, err := t.rt.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, trace)))
	if err == nil && trip.implied.Load() {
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
