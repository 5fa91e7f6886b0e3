package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// buffers is a pool of buffers for copying bodies.
type buffers struct{ pool sync.Pool }

const bufferSize = 32 << 10

func (b *buffers) get() *[]byte {
	if p, ok := b.pool.Get().(*[]byte); ok {
		return p
	}
	p := make([]byte, bufferSize)
	return &p
}

func (b *buffers) put(p *[]byte) { b.pool.Put(p) }

// hopHeaders apply to one connection only.
var hopHeaders = []string{"Connection", "Keep-Alive", "Proxy-Connection", "Transfer-Encoding", "Upgrade"}

// removeHopHeaders removes hopHeaders. The headers that Connection lists stay: Envoy and
// nginx keep them in responses.
func removeHopHeaders(h http.Header) {
	for _, name := range hopHeaders {
		delete(h, name)
	}
}

// heldByServer is the length of a body that net/http sends after the handler has returned only.
const heldByServer = 2 << 10

// relay sends an upstream's response to the client. stop ends the reading of its body.
func (x *exchange) relay(resp *http.Response, stop func()) {
	h := x.w.Header()
	removeHopHeaders(resp.Header)
	for name, values := range resp.Header {
		h[name] = values
	}
	delete(h, "Trailer")
	if resp.StatusCode == http.StatusNoContent {
		delete(h, "Content-Length") // RFC 9110, 8.6; an HTTP/2 client would wait for that many bytes
	}
	if _, ok := h["Content-Type"]; !ok {
		h["Content-Type"] = nil // or net/http guesses one
	}
	if !x.chain.router.suppressEnvoyHeaders {
		h["X-Envoy-Upstream-Service-Time"] = []string{strconv.FormatInt(x.gw.now().Sub(x.started).Milliseconds(), 10)}
	}
	x.status, x.reason = resp.StatusCode, answeredByNode
	x.routeResponse(h)
	x.filterResponse(h)
	x.writeHead()
	if x.newBody != nil {
		x.passReplaced(resp.Body, stop)
		x.writeBody(*x.newBody)
		return
	}
	if x.method == http.MethodHead {
		return
	}
	if resp.ContentLength < 0 || resp.ContentLength > heldByServer {
		// The timeouts hold for a client that reads nothing, too.
		rc := http.NewResponseController(x.raw)
		defer whenDone(x.ctx, func() { _ = rc.SetWriteDeadline(past) })()
	}
	if err := x.copyBody(resp); err != nil {
		x.abort()
	}
	x.sendTrailers(resp)
}

// copyBody copies the body and flushes each part as it comes.
func (x *exchange) copyBody(resp *http.Response) error {
	buf := x.gw.buffers.get()
	defer x.gw.buffers.put(buf)
	rc := http.NewResponseController(x.w)
	written := int64(0)
	if resp.ContentLength < 0 {
		if err := rc.Flush(); err != nil {
			return err
		}
	}
	for {
		n, err := resp.Body.Read(*buf)
		if n > 0 {
			x.progress()
			if _, werr := x.w.Write((*buf)[:n]); werr != nil {
				return werr
			}
			written += int64(n)
			x.sent = written
			if err == nil && x.pluginsEndBody() {
				resp.Trailer = nil
				return nil
			}
			if written != resp.ContentLength && err == nil {
				if ferr := rc.Flush(); ferr != nil {
					return ferr
				}
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			x.truncated = x.in.Context().Err() == nil
			return err
		}
	}
}

// sendTrailers sends the trailers of a response. Like Envoy it sends none over HTTP/1.1.
func (x *exchange) sendTrailers(resp *http.Response) {
	if x.in.ProtoMajor < 2 || len(resp.Trailer) == 0 {
		return
	}
	h := x.w.Header()
	for name, values := range resp.Trailer {
		h[http.TrailerPrefix+name] = values
	}
	// Without a body, the headers must be sent before the trailers.
	_ = http.NewResponseController(x.w).Flush() // fails when the client is gone
}

// switchProtocols connects the client with an upstream that has accepted an upgrade, until the
// context of that try ends.
func (x *exchange) switchProtocols(try context.Context, resp *http.Response) {
	upstream, ok := resp.Body.(io.ReadWriteCloser)
	if !ok || x.upgrade == "" || !strings.EqualFold(resp.Header.Get("Upgrade"), x.upgrade) {
		x.answerFailure(errProtocol, "", 0)
		return
	}
	// The tunnel begins after the request's body, which the transport may still be reading.
	if r := x.body.currentReader(); r != nil {
		<-r.ctx.Done()
	}
	if !x.body.complete() {
		x.answer(badRequest)
		return
	}
	upgrade := resp.Header.Get("Upgrade")
	h := http.Header{}
	removeHopHeaders(resp.Header)
	for name, values := range resp.Header {
		h[name] = values
	}
	x.status, x.reason = resp.StatusCode, answeredByNode
	x.routeResponse(h)
	if x.filterResponse(h); x.upgradeRefused { // as from Envoy, the client gets only the status
		_ = upstream.Close() // nothing more is read from it
		x.writeHead()
		return
	}
	h["Connection"], h["Upgrade"] = []string{"upgrade"}, []string{upgrade}
	client, rw, err := http.NewResponseController(x.w).Hijack()
	if err != nil {
		x.answerFailure(errProtocol, "", 0)
		return
	}
	x.upgraded = true
	if c, ok := client.(interface{ SwitchProtocols() }); ok {
		c.SwitchProtocols()
	}
	defer client.Close()
	// Both connections end with the first of: a timeout, either side, the listener.
	stop := context.AfterFunc(try, func() {
		_ = client.Close() // ends the copying
		_ = upstream.Close()
	})
	defer stop()
	http1.Respell(h)
	head := &http.Response{StatusCode: resp.StatusCode, ProtoMajor: 1, ProtoMinor: 1, Header: h}
	if err := head.Write(rw); err != nil {
		return
	}
	if err := rw.Flush(); err != nil {
		return
	}
	var both sync.WaitGroup
	both.Go(func() {
		_ = copyTunnel(client, upstream, &x.gw.buffers, x.progress) // either end closes both
		_ = client.Close()
	})
	_ = copyTunnel(upstream, rw, &x.gw.buffers, x.progress)
	_ = upstream.Close()
	both.Wait()
}
