package gateway

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"time"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// watchDelay is how long a request takes before its client is watched for hanging up. Most
// requests have ended by then, and need no second goroutine.
const watchDelay = 20 * time.Millisecond

// bodyWait is how long the fast path waits for the rest of a small body. Many clients write the head
// and the body separately. It is short because a refusal does not need the body.
const bodyWait = 5 * time.Millisecond

// serve serves the usual requests of HTTP/1.1 on the fast path, without http.Server, which alone takes twice
// the CPU that nginx takes for all of a request. At the first other request it hands the connection to
// http.Server. So net/http judges all that is unusual, and serves HTTP/2.
func (s *listenerServer) serve(client *clientConn) {
	var conn net.Conn = client
	handed, http2 := false, false
	if s.tls == nil {
		c := http1.NewBufferedConn(lingeringConn{client, client})
		conn, handed = &http1.FramedConn{BufferedConn: c}, s.serveUsual(withClient(s.upgrades, client), c, nil)
		next, _ := c.In.Peek(c.In.Buffered()) // cannot fail
		http2 = bytes.HasPrefix(next, []byte(http1.HTTP2Preface))
	} else if secured := s.secure(client); secured != nil {
		state := secured.ConnectionState()
		conn, handed, http2 = secured, true, state.NegotiatedProtocol == "h2"
		if http2 {
			client.cork.records = &s.gw.corkBuffers
		} else {
			c := http1.NewBufferedConn(lingeringConn{secured, client})
			conn, handed = framedTLS{&http1.FramedConn{BufferedConn: c}, secured}, s.serveUsual(withClient(s.upgrades, client), c, &state)
		}
	}
	client.multiplexed.Store(http2)
	if !handed || ((!http2 || !s.http2.take(conn)) && !s.http.take(conn)) {
		_ = conn.Close()
	}
}

// serveUsual answers requests, and reports whether the next one is for http.Server. state is nil
// without TLS.
func (s *listenerServer) serveUsual(ctx context.Context, c *http1.BufferedConn, state *tls.ConnectionState) bool {
	ctx, gone := context.WithCancel(context.WithValue(ctx, http.LocalAddrContextKey, c.LocalAddr()))
	defer gone()
	blank := (&http.Request{Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Body: http.NoBody, TLS: state, RemoteAddr: c.RemoteAddr().String()}).WithContext(ctx)
	out, header := bufio.NewWriter(c.Conn), http.Header{}
	watch := newHangUpWatch(c, gone)
	limitWait := func() { _ = c.SetReadDeadline(time.Now().Add(bodyWait)) }
	for wait := headerTimeout; ; wait = clientIdle {
		if c.SetReadDeadline(time.Now().Add(wait)) != nil {
			return false
		}
		if _, err := c.In.Peek(1); err != nil {
			return false
		}
		r := *blank
		if !http1.ReadUsualRequest(c, &r, limitWait) {
			return c.SetReadDeadline(time.Now().Add(headerTimeout)) == nil
		}
		w := &fastResponse{conn: c, out: out, header: header}
		watch.start()
		reusable := s.answerUsual(w, &r)
		watch.stop()
		clear(header)
		if !reusable || ctx.Err() != nil {
			_ = c.CloseWrite() // lingers
			return false
		}
	}
}

// answerUsual reports whether the connection can take another request.
func (s *listenerServer) answerUsual(w *fastResponse, r *http.Request) bool {
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler { //nolint:errorlint // as in net/http, only the value itself aborts silently
			s.gw.log.Error("panic while handling a request", "panic", p, "stack", string(debug.Stack()))
		}
	}()
	s.handler.ServeHTTP(w, r)
	return w.finish()
}

// hangUpWatch reads from a connection while a request is answered, to notice that the client has
// gone.
type hangUpWatch struct {
	conn  *http1.BufferedConn
	timer *time.Timer
	steps chan struct{} // one before the read, one after it
}

func newHangUpWatch(c *http1.BufferedConn, gone func()) *hangUpWatch {
	w := &hangUpWatch{conn: c, steps: make(chan struct{}, 2)}
	w.timer = time.AfterFunc(time.Hour, func() {
		_ = c.SetReadDeadline(time.Time{})
		w.steps <- struct{}{}
		if _, err := c.In.Peek(1); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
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
