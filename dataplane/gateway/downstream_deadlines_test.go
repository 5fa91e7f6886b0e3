package gateway

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
)

func TestClientConn_AWriteMustMakeProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c := &clientConn{Conn: near}
		c.waitFor(time.Minute)
		var reading sync.WaitGroup
		defer reading.Wait()
		reading.Go(func() {
			for range 10 {
				time.Sleep(50 * time.Second)
				_, _ = far.Read(make([]byte, 1))
			}
		})
		began := time.Now()
		if n, err := c.Write(make([]byte, 11)); n != 10 || !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != 10*time.Minute {
			t.Errorf("wrote %d bytes in %v: %v", n, time.Since(began), err)
		}
		began = time.Now()
		_ = c.SetWriteDeadline(began.Add(time.Second))
		if _, err := c.Write(make([]byte, 1)); err == nil || time.Since(began) != time.Second {
			t.Errorf("an earlier deadline took %v: %v", time.Since(began), err)
		}
	})
}

func TestWhenDone_StopWaitsForTheFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		ended := false
		stop := whenDone(ctx, func() { time.Sleep(time.Second); ended = true })
		cancel()
		stop()
		if !ended {
			t.Error("stop returned first")
		}
	})
}

// sizedNode responds with as many bytes as the path says, once it has read the request.
func sizedNode(t *testing.T, more ...string) *lab {
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		n, _ := strconv.Atoi(r.URL.Path[1:])
		w.Header().Set("Content-Length", strconv.Itoa(n))
		_, _ = w.Write(make([]byte, n))
	}))
	t.Cleanup(up.Close)
	return newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c", more...)))...)
}

func TestServe_ClientThatReadsNoSmallResponsesIsDisconnected(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	l := sizedNode(t, `,"idleTimeout":"1s"`)
	for _, first := range []string{usual("/0"), "HEAD /0 HTTP/1.1\r\nHost: a\r\n\r\n"} { // the second leaves the fast path
		c := l.dial()
		c.send(first)
		testwait.Until(t, "it is accepted", func() bool { return l.metric("connections", "http") == 1 })
		for _, own := range l.gw.admission.clients.of(l.gw.listeners["http"].acceptor) {
			_ = errors.Join(own.Conn.(*net.TCPConn).SetWriteBuffer(1), c.Conn.(*net.TCPConn).SetReadBuffer(1))
		}
		c.send(strings.Repeat(usual("/2000"), 130))
		testwait.Until(t, "it is closed", func() bool { return l.metric("connections", "http") == 0 })
	}
}

// rawHTTP2 is an HTTP/2 connection whose frames a test writes.
type rawHTTP2 struct {
	*rawConn
	*http2.Framer
}

func (w *rawConn) http2(settings ...http2.Setting) rawHTTP2 {
	w.send(http2.ClientPreface)
	c := rawHTTP2{w, http2.NewFramer(w.Conn, w.Reader)}
	c.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	if err := c.WriteSettings(settings...); err != nil {
		w.t.Fatal(err)
	}
	return c
}

// request opens a stream. With a length it is a POST whose body is still to come.
func (c rawHTTP2) request(stream uint32, path string, length int) {
	fields := []string{":method", "GET", ":scheme", "http", ":authority", "a", ":path", path}
	if length != 0 {
		fields[1] = "POST"
	}
	if length > 0 {
		fields = append(fields, "content-length", strconv.Itoa(length))
	}
	var block bytes.Buffer
	for i := 0; i < len(fields); i += 2 {
		_ = hpack.NewEncoder(&block).WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1], Sensitive: true})
	}
	if err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndStream: length == 0, EndHeaders: true}); err != nil {
		c.t.Fatal(err)
	}
}

// want reads the next responses, as their statuses, and the frames RST_STREAM and GOAWAY.
func (c rawHTTP2) want(events ...string) {
	c.t.Helper()
	for len(events) > 0 {
		frame, err := c.ReadFrame()
		if err != nil {
			c.t.Fatalf("want %s: %v", events[0], err)
		}
		got := frame.Header().Type.String()
		if h, ok := frame.(*http2.MetaHeadersFrame); ok {
			got = h.PseudoValue("status")
		} else if got != "RST_STREAM" && got != "GOAWAY" {
			continue
		}
		if got != events[0] {
			c.t.Fatalf("got %s, want %s", got, events[0])
		}
		events = events[1:]
	}
}

func TestServe_HTTP2ResponseWithoutAWindowIsReset(t *testing.T) {
	t.Parallel()
	l := sizedNode(t, `,"idleTimeout":"1s"`)
	var all []rawHTTP2
	for _, path := range []string{"/100", "/100000"} {
		c := l.dial().http2(http2.Setting{ID: http2.SettingInitialWindowSize})
		c.request(1, path, 0)
		all = append(all, c)
	}
	for _, c := range all {
		c.want("200", "RST_STREAM")
	}
}

func TestServe_StalledBodiesGetTheRoutesTimeout(t *testing.T) {
	t.Parallel()
	l := sizedNode(t, `,"idleTimeout":"0.05s"`)
	l.apply(listenerWith(&bufferv3.Buffer{MaxRequestBytes: wrapperspb.UInt32(100)}, func(*hcmv3.HttpConnectionManager) {}))
	c := l.dial()
	if got := c.ask(chunkedPost + chunkOf(1)); got != http.StatusRequestTimeout {
		t.Errorf("HTTP/1.1: got %d", got)
	}
	c.closed()
	for _, length := range []int{-1, 10} { // held, and prefetched
		h2 := l.dial().http2()
		h2.request(1, "/", length)
		h2.want("408")
	}
}

func TestForward_SmallHTTP2BodiesArriveWhole(t *testing.T) {
	l := newLab(t, append(edsCluster("c", echo(t, "a").URL), catchAll(to("/", "c")))...)
	client := &http.Transport{Protocols: new(http.Protocols)}
	client.Protocols.SetUnencryptedHTTP2(true)
	defer client.CloseIdleConnections()
	for _, pause := range []time.Duration{0, bodyWait, 4 * bodyWait} {
		from, to := io.Pipe()
		var sending sync.WaitGroup
		sending.Go(func() {
			for _, part := range []string{"he", "l", "lo"} {
				_, _ = io.WriteString(to, part)
				time.Sleep(pause)
			}
			_ = to.Close()
		})
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, l.base, from)
		req.ContentLength = 5
		resp, err := client.RoundTrip(req)
		sending.Wait()
		if err != nil {
			t.Fatal(err)
		}
		if a, err := read(resp); err != nil || a.seen == nil || a.seen.Body != "hello" {
			t.Errorf("with pauses of %v: %d %q %v", pause, a.status, a.body, err)
		}
	}
}

func TestForward_FrozenHTTP2UpstreamTimesOut(t *testing.T) {
	// The kernel completes connections to this socket, and nobody reads them.
	dead, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer dead.Close()
	l := newLab(t)
	l.apply(res("c", clusterOf("c", options(`{"explicitHttpConfig":{"http2ProtocolOptions":{}}}`))), assignmentOf("c", dead.Addr().String()),
		catchAll(to("/", "c", `,"idleTimeout":"0.1s"`)))
	if got := l.dial().ask(usual("/")); got != http.StatusGatewayTimeout {
		t.Errorf("got %d", got)
	}
}
