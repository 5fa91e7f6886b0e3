package gateway

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"sync"
	"time"
)

// fastPath serves the usual requests of HTTP/1.1 without http.Server, which alone
// takes twice the CPU that nginx takes for all of a request. At the first other request it hands
// the connection to http.Server, whose net.Listener it is. So net/http judges all that is unusual.
// It hands over connections with HTTP/2 over TLS right after the handshake.
type fastPath struct {
	net.Listener
	on       *listenerServer
	handed   chan accepted
	draining context.Context // ends with Close
	drain    context.CancelFunc
	running  sync.WaitGroup
}

type accepted struct {
	conn net.Conn
	err  error
}

// watchDelay is how long a request takes before its client is watched for hanging up. Most
// requests have ended by then, and need no second goroutine.
const watchDelay = 20 * time.Millisecond

// bodyWait is how long the fast path waits for the rest of a small body. Many clients write the head
// and the body separately. It is short because a refusal does not need the body.
const bodyWait = 5 * time.Millisecond

func startFastPath(s *listenerServer) *fastPath {
	f := &fastPath{Listener: s.socket, on: s, handed: make(chan accepted)}
	f.draining, f.drain = context.WithCancel(context.Background())
	f.running.Go(func() {
		for {
			conn, err := f.Listener.Accept()
			if err == nil {
				f.running.Go(func() { f.serve(conn) })
			} else if !f.hand(accepted{err: err}) { // http.Server pauses, or gives up and calls Close
				return
			}
		}
	})
	return f
}

// hand reports whether http.Server took a connection or an error.
func (f *fastPath) hand(a accepted) bool {
	select {
	case f.handed <- a:
		return true
	case <-f.draining.Done():
		return false
	}
}

// Accept implements net.Listener.
func (f *fastPath) Accept() (net.Conn, error) {
	select {
	case a := <-f.handed:
		return a.conn, a.err
	case <-f.draining.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Connections end after their current requests.
func (f *fastPath) Close() error {
	f.drain()
	return f.Listener.Close()
}

func (f *fastPath) serve(conn net.Conn) {
	open := true
	if f.on.tls == nil {
		c := &bufferedConn{conn, bufio.NewReader(conn)}
		conn, open = &framedConn{bufferedConn: c}, f.serveUsual(f.on.upgrades, c, nil)
	} else if secured := f.on.secure(f.draining, conn); secured == nil {
		open = false
	} else {
		conn = secured
		if c, ok := conn.(framedTLS); ok {
			open = f.serveUsual(withHandshake(f.on.upgrades, c), c.bufferedConn, new(c.ConnectionState()))
		}
	}
	if !open || !f.hand(accepted{conn: conn}) {
		_ = conn.Close()
	}
}

// serveUsual answers requests, and reports whether the next one is for http.Server. state is nil
// without TLS.
func (f *fastPath) serveUsual(ctx context.Context, c *bufferedConn, state *tls.ConnectionState) bool {
	defer context.AfterFunc(f.draining, func() { _ = c.SetReadDeadline(past) })()
	defer context.AfterFunc(f.on.upgrades, func() { _ = c.Close() })()
	ctx, gone := context.WithCancel(context.WithValue(ctx, http.LocalAddrContextKey, c.LocalAddr()))
	defer gone()
	blank := (&http.Request{Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Body: http.NoBody, TLS: state, RemoteAddr: c.RemoteAddr().String()}).WithContext(ctx)
	out, header := bufio.NewWriter(c.Conn), http.Header{}
	watch := newHangUpWatch(c, gone)
	limitWait := func() { _ = c.SetReadDeadline(time.Now().Add(bodyWait)) }
	for wait := headerTimeout; ; wait = clientIdle {
		// In this order, so that the deadline of a drain stays.
		if c.SetReadDeadline(time.Now().Add(wait)) != nil || f.draining.Err() != nil {
			return false
		}
		if _, err := c.in.Peek(1); err != nil {
			return false
		}
		r := *blank
		if !readUsualRequest(c.in, &r, limitWait) {
			return c.SetReadDeadline(time.Now().Add(wait)) == nil
		}
		w := &fastResponse{conn: c, out: out, header: header, draining: &f.on.closing}
		watch.start()
		reusable := f.answer(w, &r)
		watch.stop()
		clear(header)
		if !reusable || ctx.Err() != nil {
			return false
		}
	}
}

// answer reports whether the connection can take another request.
func (f *fastPath) answer(w *fastResponse, r *http.Request) bool {
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			f.on.gw.log.Error("panic while handling a request", "panic", p, "stack", string(debug.Stack()))
		}
	}()
	if r.ContentLength > 0 {
		// Mirrors of a body wait for the end of the request's context. Other requests use the connection's.
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		r = r.WithContext(ctx)
	}
	f.on.ServeHTTP(w, r)
	return w.finish()
}

// hangUpWatch reads from a connection while a request is answered, to notice that the client has
// gone.
type hangUpWatch struct {
	conn  *bufferedConn
	timer *time.Timer
	steps chan struct{} // one before the read, one after it
}

func newHangUpWatch(c *bufferedConn, gone func()) *hangUpWatch {
	w := &hangUpWatch{conn: c, steps: make(chan struct{}, 2)}
	w.timer = time.AfterFunc(time.Hour, func() {
		_ = c.SetReadDeadline(time.Time{})
		w.steps <- struct{}{}
		if _, err := c.in.Peek(1); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			gone()
		}
		w.steps <- struct{}{}
	})
	w.timer.Stop()
	return w
}

func (w *hangUpWatch) start() { w.timer.Reset(watchDelay) }

// stop returns when the watch reads no more.
func (w *hangUpWatch) stop() {
	if !w.timer.Stop() {
		<-w.steps
		_ = w.conn.SetReadDeadline(past)
		<-w.steps
	}
}

// bufferedConn is a connection whose next bytes can be looked at.
type bufferedConn struct {
	net.Conn
	in *bufio.Reader
}

// Read implements net.Conn.
func (c *bufferedConn) Read(b []byte) (int, error) { return c.in.Read(b) }

// CloseWrite lets net/http end a connection so that the client can still read the response.
func (c *bufferedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
