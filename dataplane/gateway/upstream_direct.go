package gateway

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// direct sends requests with a small body or none over plaintext HTTP/1.1, in the goroutine that
// serves them. http.Transport passes each request and each response from one goroutine to another,
// which takes more CPU than all that the gateway itself does for them.
type direct struct {
	cfg     *transportConfig
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	buffers *buffers

	mu       sync.Mutex
	idle     map[string][]*directConn // by address, the last used at the end
	sweeping *time.Timer              // runs sweep; nil while nothing is idle
	closed   bool
}

const (
	// sweepInterval is how often idle connections are looked at.
	sweepInterval = time.Second
	// maxAnswerHead is the limit on an answer's headers without a limit of the cluster's own, in
	// bytes; http.Transport has the same.
	maxAnswerHead = 10 << 20
)

// directConn is a connection to an upstream. One request at a time uses it.
type directConn struct {
	net.Conn
	raw      syscall.RawConn
	address  string
	in       *bufio.Reader
	requests int64
	since    time.Time // when it became idle
	final    bool      // the request is invalid, or some of it was written
	head     int64     // how many more bytes may be read; negative for no limit

	// Most responses come within watchDelay. Until then a deadline ends a wait, which costs less than to watch ctx.
	ctx     context.Context // of the current request
	unwatch func() bool     // nil while ctx is not watched
}

var errNotSilent = errors.New("the upstream has closed an idle connection, or written to it")

func newDirect(cfg *transportConfig, d dialer) *direct {
	return &direct{cfg: cfg, dial: d.dial, buffers: &d.gw.buffers, idle: map[string][]*directConn{}}
}

// roundTrip sends a request to the host of its URL. The end of ctx ends it, the reading of the
// response's body included. A request of which something was written is not sent again.
// A body must not block and needs GetBody. roundTrip closes it.
func (d *direct) roundTrip(ctx context.Context, req *http.Request, t *trip) (*http.Response, error) {
	defer func() {
		if req.Body != nil {
			_ = req.Body.Close()
		}
	}()
	for {
		c, reused := d.take(req.URL.Host), true
		if c == nil {
			conn, err := d.dial(ctx, "tcp", req.URL.Host)
			if err != nil {
				return nil, err
			}
			if c, err = newDirectConn(conn, req.URL.Host); err != nil {
				return nil, err
			}
			reused = false
		}
		t.gotConn()
		resp, err := d.exchange(ctx, c, req)
		if err == nil {
			return resp, nil // c may serve another request already
		}
		t.sent.Store(c.final)
		_ = c.Close()
		if c.final || !reused || ctx.Err() != nil {
			return nil, err
		}
		if req.Body != nil {
			_ = req.Body.Close()
			again, err := req.GetBody()
			if err != nil {
				return nil, err
			}
			req.Body = again
		}
	}
}

func newDirectConn(conn net.Conn, address string) (*directConn, error) {
	sc, ok := conn.(syscall.Conn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("%T is not a socket", conn), conn.Close())
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	c := &directConn{Conn: conn, raw: raw, address: address}
	c.in = bufio.NewReader(c)
	return c, nil
}

// exchange sends the request and reads the response up to its body.
func (d *direct) exchange(ctx context.Context, c *directConn, req *http.Request) (*http.Response, error) {
	c.head = d.cfg.maxHeaderBytes
	if c.head <= 0 {
		c.head = maxAnswerHead
	}
	c.requests++
	req.Close = d.cfg.maxRequests > 0 && c.requests >= d.cfg.maxRequests
	c.ctx, c.unwatch, c.final = ctx, nil, false
	err := errors.Join(ctx.Err(), c.SetDeadline(time.Now().Add(watchDelay)))
	if err == nil {
		err = c.send(req, d.buffers)
	}
	var resp *http.Response
	if err == nil {
		resp, err = c.receive(req)
	}
	if err != nil {
		c.release()
		return nil, err
	}
	c.head = -1
	body := &directBody{ReadCloser: resp.Body, pool: d, conn: c, sized: resp.ContentLength > 0, last: req.Close || resp.Close || resp.StatusCode < 200 || resp.ProtoMinor == 0}
	if resp.Body == http.NoBody {
		body.end(true)
	} else {
		resp.Body = body
	}
	return resp, nil
}

func (c *directConn) send(req *http.Request, buffers *buffers) error {
	buf := buffers.get()
	defer buffers.put(buf)
	text, err := http1.AppendRequest((*buf)[:0], req)
	if err != nil {
		c.final = true
		return err
	}
	if c.since.IsZero() {
		return c.write(text)
	}
	// A used connection must be silent. To check that and to write in one RawConn.Read also saves the
	// read that would find no response yet: the poller cannot miss what arrives after the check.
	called := false
	for {
		waitErr := c.raw.Read(func(fd uintptr) bool {
			if called {
				return true
			}
			called, err = true, errNotSilent
			if hasNothing(fd) {
				err = c.write(text)
			}
			return err != nil
		})
		if called {
			return err // receive meets the cause of waitErr again
		}
		if !c.watches(waitErr) {
			return waitErr
		}
	}
}

func (c *directConn) write(text []byte) error {
	for {
		n, err := c.Write(text)
		c.final, text = c.final || n > 0, text[n:]
		if !c.watches(err) {
			return err
		}
	}
}

// watches reports whether err is the end of watchDelay. If so, from now on the end of ctx ends a wait.
func (c *directConn) watches(err error) bool {
	if err == nil || c.unwatch != nil || !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	_ = c.SetDeadline(time.Time{})
	c.unwatch = context.AfterFunc(c.ctx, func() { _ = c.SetDeadline(past) })
	return true
}

// release ends a request, and reports whether the connection is free of deadlines.
func (c *directConn) release() bool {
	c.ctx = nil
	if c.unwatch != nil {
		return c.unwatch()
	}
	return c.SetDeadline(time.Time{}) == nil
}

// receive reads a response up to its body, and skips interim responses.
func (c *directConn) receive(req *http.Request) (*http.Response, error) {
	for {
		if _, err := c.in.Peek(1); err != nil {
			return nil, err
		}
		start, _ := c.in.Peek(c.in.Buffered()) // cannot fail
		if http1.HasOldChunks(start) {
			return nil, http1.ErrOldChunks
		}
		implied := http1.ImpliesCacheControl(start)
		resp, err := http1.ReadResponse(c.in, req)
		if err != nil {
			return nil, err
		}
		if implied {
			delete(resp.Header, "Cache-Control")
		}
		if resp.StatusCode/100 != 1 || resp.StatusCode == http.StatusSwitchingProtocols {
			return resp, nil
		}
	}
}

// Read implements net.Conn.
func (c *directConn) Read(b []byte) (int, error) {
	if c.head == 0 {
		return 0, errors.New("response headers exceeded the limit")
	}
	if c.head > 0 {
		b = b[:min(int64(len(b)), c.head)]
	}
	n, err := c.Conn.Read(b)
	if c.watches(err) {
		n, err = c.Conn.Read(b)
	}
	if c.head > 0 {
		c.head -= int64(n)
	}
	return n, err
}

// directBody is the body of a response. Its end frees the connection for the next request.
type directBody struct {
	io.ReadCloser
	pool  *direct
	conn  *directConn // nil after the end
	last  bool        // the connection takes no other request
	sized bool        // it has a length, so any input can be read without waiting
}

// Read implements io.Reader.
func (b *directBody) Read(p []byte) (int, error) {
	withHead := b.sized && b.conn != nil && b.conn.in.Buffered() > 0
	n, err := b.ReadCloser.Read(p)
	if withHead && err == nil && n < len(p) && hasInput(b.conn.raw) {
		// Only a few kilobytes came with the head. To compress and send them alone would cost as much as the rest.
		var more int
		more, err = b.ReadCloser.Read(p[n:])
		n += more
	}
	if err != nil {
		b.end(errors.Is(err, io.EOF))
	}
	return n, err
}

// Close implements io.Closer. It closes the connection unless the whole body was read.
func (b *directBody) Close() error {
	b.end(false)
	return nil
}

func (b *directBody) end(whole bool) {
	c := b.conn
	if c == nil {
		return
	}
	b.conn = nil
	if !c.release() || !whole || b.last || c.in.Buffered() > 0 || !b.pool.put(c) {
		_ = c.Close()
	}
}

// take returns an idle connection to an address, nil if there is none.
func (d *direct) take(address string) *directConn {
	d.mu.Lock()
	defer d.mu.Unlock()
	conns := d.idle[address]
	if len(conns) == 0 {
		return nil
	}
	c := conns[len(conns)-1]
	conns[len(conns)-1] = nil
	d.idle[address] = conns[:len(conns)-1]
	return c
}

// put keeps an idle connection. It returns false if there is no place for it.
func (d *direct) put(c *directConn) bool {
	c.since = time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || len(d.idle[c.address]) >= maxIdlePerHost {
		return false
	}
	d.idle[c.address] = append(d.idle[c.address], c)
	if d.sweeping == nil {
		d.sweeping = time.AfterFunc(sweepInterval, d.sweep)
	}
	return true
}

// sweep closes the connections that were idle for too long or that the upstream has closed.
func (d *direct) sweep() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	for address, conns := range d.idle {
		conns = slices.DeleteFunc(conns, func(c *directConn) bool {
			if (d.cfg.idleTimeout <= 0 || time.Since(c.since) < d.cfg.idleTimeout) && silent(c.raw) {
				return false
			}
			_ = c.Close()
			return true
		})
		d.idle[address] = conns
		if len(conns) == 0 {
			delete(d.idle, address)
		}
	}
	if len(d.idle) == 0 {
		d.sweeping = nil
		return
	}
	d.sweeping.Reset(sweepInterval)
}

// close closes the idle connections, and those in use after their requests.
func (d *direct) close() {
	d.mu.Lock()
	d.closed = true
	if d.sweeping != nil {
		d.sweeping.Stop()
	}
	d.mu.Unlock()
	d.closeIdle()
}

func (d *direct) closeIdle() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, conns := range d.idle {
		for _, c := range conns {
			_ = c.Close()
		}
	}
	clear(d.idle)
}
