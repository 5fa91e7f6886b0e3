package gateway

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// handoff is an http.Server that serves the connections it is given.
type handoff struct {
	*http.Server
	queue handedConns
}

func newHandoff(s *listenerServer) *handoff {
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	closed := make(chan struct{})
	return &handoff{
		Server: &http.Server{
			Handler: s.handler, Protocols: &protocols, MaxHeaderBytes: maxHeaderBytes,
			ReadHeaderTimeout: headerTimeout, IdleTimeout: clientIdle,
			ErrorLog: slog.NewLogLogger(s.gw.log.With("listener", s.name).Handler(), slog.LevelDebug),
			HTTP2:    http2Bounds, ConnContext: withClient,
			BaseContext: func(net.Listener) context.Context { return s.upgrades },
			// Otherwise net/http would answer `OPTIONS *` itself.
			DisableGeneralOptionsHandler: true,
			// The handler limits the lines. net/http would allow fewer, and count each cookie of HTTP/2.
			MaxHeaderValueCount: maxHeaderBytes,
		},
		queue: handedConns{addr: s.socket.Addr(), conns: make(chan net.Conn), closed: closed, close: sync.OnceFunc(func() { close(closed) })},
	}
}

// run serves until Close or Shutdown.
func (h *handoff) run() { _ = h.Serve(h.queue) } // the queue has no other error

// take reports whether the server has taken a connection. It has not after Close or Shutdown.
func (h *handoff) take(c net.Conn) bool {
	select {
	case h.queue.conns <- c:
		return true
	case <-h.queue.closed:
		return false
	}
}

// handedConns is the net.Listener of a handoff.
type handedConns struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	close  func()
}

func (q handedConns) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

func (q handedConns) Close() error   { q.close(); return nil }
func (q handedConns) Addr() net.Addr { return q.addr }

// withClient adds the clientConn below a connection to a context.
func withClient(ctx context.Context, conn net.Conn) context.Context {
	switch c := conn.(type) {
	case *http1.FramedConn:
		return withClient(ctx, c.Conn)
	case framedTLS:
		return withClient(ctx, c.tls)
	case lingeringConn:
		return withClient(ctx, c.client)
	case *tls.Conn:
		return withClient(ctx, c.NetConn())
	}
	return context.WithValue(ctx, clientKey{}, conn)
}

// respellingWriter is a response of http.Server over HTTP/1.1 whose header names are spelled as on the fast path.
type respellingWriter struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter. net/http copies the headers, and logs read them later.
func (w respellingWriter) WriteHeader(status int) {
	defer http1.Respell(w.Header())()
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w respellingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
