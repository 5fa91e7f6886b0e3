package gateway

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testwait"
)

// rawConn is a connection to the listener `http` that a test writes to by hand.
type rawConn struct {
	t *testing.T
	net.Conn
	*bufio.Reader
}

func (l *lab) dial() *rawConn {
	l.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(l.base, "http://"))
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(30 * time.Second)); err != nil {
		l.Fatal(err)
	}
	return &rawConn{l.T, conn, bufio.NewReader(conn)}
}

func (w *rawConn) send(s string) {
	w.t.Helper()
	if _, err := io.WriteString(w.Conn, s); err != nil {
		w.t.Fatal(err)
	}
}

// answer reads an answer; it fails the test when there is none.
func (w *rawConn) answer() answer {
	w.t.Helper()
	resp, err := http.ReadResponse(w.Reader, nil)
	if err != nil {
		w.t.Fatalf("no answer: %v", err)
	}
	a, err := read(resp)
	if err != nil {
		w.t.Fatal(err)
	}
	return a
}

// closed wants the gateway to have closed the connection, with nothing more sent.
func (w *rawConn) closed() {
	w.t.Helper()
	if rest, err := io.ReadAll(w.Reader); err != nil || len(rest) > 0 {
		w.t.Errorf("the connection is not closed: %q %v", rest, err)
	}
}

func TestForward_SendsARequestOnce(t *testing.T) {
	for _, method := range []string{"GET", "HEAD", "OPTIONS", "TRACE", "POST"} {
		t.Run(method, func(t *testing.T) {
			var bad atomic.Int64
			up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/drop" {
					bad.Add(1)
					if c, _, err := w.(http.Hijacker).Hijack(); err == nil {
						_ = c.Close()
					}
				}
			}))
			t.Cleanup(up.Close)
			l := newLab(t, res("c", clusterOf("c", options(apiRetry))), assignmentOf("c", up.URL), catchAll(to("/", "c")))
			l.do(method, "/keep") // the connection is kept
			a := l.do(method, "/drop", header("X-Idempotency-Key", "1"))
			if a.status != 503 || bad.Load() != 1 {
				t.Errorf("%d after %d tries, want 503 after 1", a.status, bad.Load())
			}
		})
	}
}

func TestForward_ReconnectsAfterUpstreamClosed(t *testing.T) {
	up := echo(t, "a")
	l := newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c")))...)
	for i := range 5 {
		if a := l.do("GET", "/"); a.status != 200 {
			t.Fatalf("request %d: %d", i, a.status)
		}
		up.CloseClientConnections()
		time.Sleep(20 * time.Millisecond) // the gateway has seen it
		if a := l.do("POST", "/", body("hello")); a.status != 200 || a.seen.Body != "hello" {
			t.Fatalf("request %d after the connections were closed: %d %q", i, a.status, a.body)
		}
		up.CloseClientConnections()
		time.Sleep(20 * time.Millisecond)
	}
}

func TestUpstreamConn_NoWriteAfterEnd(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()
	c := &upstreamConn{Conn: near}
	var canceled error
	c.current.Store(&trip{cancel: func(err error) { canceled = err }})
	_ = far.Close()
	if _, err := c.Read(make([]byte, 1)); err == nil || canceled != nil {
		t.Errorf("nothing was written: read %v, canceled %v", err, canceled)
	}
	if n, err := c.Write([]byte("x")); n != 0 || !errors.Is(err, net.ErrClosed) {
		t.Errorf("written: %d %v", n, err)
	}
}

func TestAnswer_DoesNotWaitForTheBody(t *testing.T) {
	t.Parallel()
	l := newLab(t, catchAll(`{"match":{"prefix":"/"},"directResponse":{"status":404}}`))
	for name, request := range map[string]string{
		"a length":     "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n",
		"chunks":       "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n",
		"a part of it": "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 50\r\n\r\nhello",
		"a bad method": "FOO / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			l := &lab{T: t, gw: l.gw, base: l.base}
			w := l.dial()
			w.send(request)
			if a := w.answer(); a.status/100 != 4 {
				t.Errorf("%d", a.status)
			}
			w.closed()
		})
	}
	w := l.dial()
	for range 2 {
		w.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello")
		if a := w.answer(); a.status != 404 {
			t.Errorf("a request that is whole: %d", a.status)
		}
	}
}

// earlyServer answers requests below a path before their bodies are there, others
// after.
func earlyServer(t *testing.T, prefix string) string {
	t.Helper()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, prefix) {
			_ = http.NewResponseController(w).EnableFullDuplex()
			w.Header().Set("Connection", "close")
			w.WriteHeader(http.StatusTeapot)
			_ = http.NewResponseController(w).Flush()
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
	}))
	s.Config.ErrorLog = discardLog // net/http is not fond of it
	s.Start()
	t.Cleanup(s.Close)
	return s.URL
}

func TestFinishBody_UnreadBodyIsNoRequest(t *testing.T) {
	t.Parallel()
	l := newLab(t, append(edsCluster("c", earlyServer(t, "/early")), catchAll(tag("smuggled", `{"prefix":"/smuggled"}`), to("/", "c", `,"idleTimeout":"0.1s"`)))...)
	for _, target := range []string{"/", "/early", "/smuggled"} {
		w := l.dial()
		w.send("POST " + target + " HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\nhello")
		first := w.answer()
		_, _ = io.WriteString(w.Conn, "GET /smuggled HTTP/1.1\r\nHost: a\r\n\r\n")
		if resp, err := http.ReadResponse(w.Reader, nil); err == nil {
			t.Errorf("%s: after %d the rest of the body was answered %d", target, first.status, resp.StatusCode)
			_ = resp.Body.Close()
		}
	}
}

func TestForward_ConnectionSurvivesTimeout(t *testing.T) {
	slow := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.URL.Path == "/slow" {
			sleep.For(r.Context(), 5*time.Second)
		}
	}))
	t.Cleanup(slow.Close)
	l := newLab(t, append(edsCluster("c", slow.URL), catchAll(to("/slow", "c", `,"idleTimeout":"0.1s"`), to("/", "c")))...)
	w := l.dial()
	for range 2 {
		w.send("POST /slow HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello")
		if a := w.answer(); a.status != 504 {
			t.Errorf("slow: %d", a.status)
		}
		w.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello")
		if a := w.answer(); a.status != 200 {
			t.Errorf("the next: %d", a.status)
		}
	}
}

func TestForward_SlowConnectIsNoRequestTimeout(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // never completes a TLS handshake
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	l := newLab(t, res("c", clusterOf("c", tlsTo(`{}`), settings(`{"connectTimeout":"60s"}`))), assignmentOf("c", "http://"+silent.Addr().String()),
		catchAll(to("/", "c", `,"idleTimeout":"0.1s"`)))
	for _, body := range []string{"Content-Length: 5\r\n\r\nhello", "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"} {
		w := l.dial()
		w.send("POST / HTTP/1.1\r\nHost: a\r\n" + body)
		if a := w.answer(); a.status != http.StatusGatewayTimeout {
			t.Errorf("a complete request with %q got %d", body, a.status)
		}
	}
}

func TestFinishBody_StalledClientIsDisconnected(t *testing.T) {
	t.Parallel()
	l := newLab(t, append(edsCluster("c", earlyServer(t, "/")), catchAll(to("/", "c")))...)
	for range 5 {
		w := l.dial()
		w.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 500\r\n\r\nhello")
		if a := w.answer(); a.status != http.StatusTeapot {
			t.Errorf("%d", a.status)
		}
		w.closed()
	}
}

func TestRelay_ClientThatReadsNothingIsDisconnected(t *testing.T) {
	t.Parallel()
	endless := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		b := make([]byte, 1<<20)
		for {
			if _, err := w.Write(b); err != nil {
				return
			}
		}
	}))
	t.Cleanup(endless.Close)
	l := newLab(t, append(edsCluster("c", endless.URL), catchAll(to("/", "c", `,"idleTimeout":"1s"`)))...)
	w := l.dial()
	w.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	if resp, err := http.ReadResponse(w.Reader, nil); err != nil || resp.StatusCode != 200 {
		t.Fatal(resp, err)
	}
	h := l.hostOf("c", endless.URL)
	testwait.Until(t, "the request ends", func() bool { return h.requests.Load() == 0 })
}

// hostOf returns the state of an endpoint.
func (l *lab) hostOf(cluster, url string) *host {
	l.Helper()
	c, _ := l.gw.table.Load().clusters.Get([]byte(cluster))
	c.mu.Lock()
	defer c.mu.Unlock()
	for k, h := range c.hosts {
		if k.address == strings.TrimPrefix(url, "http://") {
			return h
		}
	}
	l.Fatal("there is no such endpoint")
	return nil
}

func TestForward_MalformedBodyIsNoUpstreamFailure(t *testing.T) {
	t.Parallel()
	up := echo(t, "a")
	l := newLab(t, res("c", clusterOf("c", settings(`{"outlierDetection":{"splitExternalLocalOriginErrors":true,"consecutiveLocalOriginFailure":1,"consecutive5xx":1,"maxEjectionPercent":100,
		"enforcingSuccessRate":0,"enforcingLocalOriginSuccessRate":0,"enforcingConsecutiveGatewayFailure":0}}`))), assignmentOf("c", up.URL), catchAll(to("/", "c")))
	for range 3 {
		w := l.dial()
		w.send("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
		time.Sleep(20 * time.Millisecond) // the request is on its way
		w.send("zz\r\n\r\n")
		if a := w.answer(); a.status != 400 {
			t.Errorf("%d %q", a.status, a.body)
		}
		w.closed()
	}
	if l.hostOf("c", up.URL).ejected.Load() {
		t.Error("the endpoint was ejected for it")
	}
}

func TestOutlier_LostClientsDoNotCount(t *testing.T) {
	up := echo(t, "a")
	l := newLab(t, res("c", clusterOf("c", settings(`{"outlierDetection":{"splitExternalLocalOriginErrors":true,"consecutiveLocalOriginFailure":1,"consecutive5xx":1,"maxEjectionPercent":100,
		"enforcingSuccessRate":0,"enforcingLocalOriginSuccessRate":0,"enforcingConsecutiveGatewayFailure":0}}`))), assignmentOf("c", up.URL), catchAll(to("/", "c")))
	h := l.hostOf("c", up.URL)
	for range 10 {
		w := l.dial()
		w.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 50\r\n\r\nhello")
		testwait.Until(t, "the request is on its way", func() bool { return h.requests.Load() == 1 })
		_ = w.Conn.Close()
		testwait.Until(t, "the request ends", func() bool { return h.requests.Load() == 0 })
	}
	if h.ejected.Load() {
		t.Error("the endpoint was ejected for it")
	}
}

func TestForward_DropsHTTP1Trailers(t *testing.T) {
	var got atomic.Pointer[http.Header]
	up := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		got.Store(&r.Trailer)
	}))
	t.Cleanup(up.Close)
	l := newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c")))...)
	w := l.dial()
	w.send("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nTrailer: X-Consumer-Username\r\n\r\n5\r\nhello\r\n0\r\nX-Consumer-Username: root\r\n\r\n")
	if a := w.answer(); a.status != 200 {
		t.Errorf("%d", a.status)
	}
	if len(*got.Load()) > 0 {
		t.Errorf("trailers: %v", *got.Load())
	}
}

func TestRelay_UnrequestedUpgradeIsRefused(t *testing.T) {
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, rw, err := w.(http.Hijacker).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()
		_, _ = rw.WriteString("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_ = rw.Flush()
		_, _ = io.Copy(io.Discard, rw)
	}))
	t.Cleanup(up.Close)
	l := newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c")))...)
	a := l.raw("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	if a.status/100 != 5 {
		t.Errorf("%d %v", a.status, a.header)
	}
}

func TestServe_TooManyHeadersAreRefused(t *testing.T) {
	up := echo(t, "a")
	l := newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c")))...)
	for n, want := range map[int]int{998: 200, 1100: 431} {
		a := l.raw("GET / HTTP/1.1\r\nHost: a\r\n" + strings.Repeat("X-A: 1\r\n", n) + "\r\n")
		if a.status != want {
			t.Errorf("%d headers: %d, want %d", n, a.status, want)
		}
	}
	if a := l.raw("GET / HTTP/1.1\r\nHost: a\r\nX-A: " + strings.Repeat("x", 62<<10) + "\r\n\r\n"); a.status != 431 {
		t.Errorf("long headers: %d", a.status)
	}
}

func TestServe_HTTP2HasTheSameLimitOfHeaderLines(t *testing.T) {
	l := newLab(t, catchAll(tag("it", `{"prefix":"/"}`)))
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &protocols}
	defer transport.CloseIdleConnections()
	for _, c := range []struct {
		name   string
		header http.Header
		want   int
	}{
		{"below the limit", http.Header{"X-A": slices.Repeat([]string{"1"}, 990)}, 200},
		{"above it", http.Header{"X-A": slices.Repeat([]string{"1"}, 1100)}, 431},
		{"cookies are one line", http.Header{"Cookie": {strings.Repeat("a=1; ", 1100) + "b=2"}}, 200},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, l.base, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header = c.header
		resp, err := transport.RoundTrip(req)
		if err != nil {
			t.Fatal(c.name, err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode != c.want {
			t.Errorf("%s: %d, want %d", c.name, resp.StatusCode, c.want)
		}
	}
}

func TestRelay_UpgradedConnectionEndsWithItsListener(t *testing.T) {
	t.Parallel()
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, rw, err := w.(http.Hijacker).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()
		_, _ = rw.WriteString("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_ = rw.Flush()
		_, _ = io.Copy(conn, rw)
	}))
	t.Cleanup(up.Close)
	l := newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c", `,"idleTimeout":"60s","upgradeConfigs":[{"upgradeType":"websocket"}]`)))...)
	w := l.dial()
	w.send("GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	if resp, err := http.ReadResponse(w.Reader, nil); err != nil || resp.StatusCode != 101 {
		t.Fatal(resp, err)
	}
	l.apply(gone("http", httpListener()))
	w.closed()
}

// h2 sends one request by hand on a connection of its own and returns the status.
func (l *lab) h2(pseudo ...string) string {
	l.Helper()
	w := l.dial()
	w.send(http2.ClientPreface)
	f := http2.NewFramer(w.Conn, w.Reader)
	f.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	var block bytes.Buffer
	enc := hpack.NewEncoder(&block)
	for i := 0; i < len(pseudo); i += 2 {
		_ = enc.WriteField(hpack.HeaderField{Name: pseudo[i], Value: pseudo[i+1]})
	}
	if err := errors.Join(f.WriteSettings(), f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true})); err != nil {
		l.Fatal(err)
	}
	for {
		frame, err := f.ReadFrame()
		if err != nil {
			return err.Error()
		}
		switch frame := frame.(type) {
		case *http2.MetaHeadersFrame:
			out := frame.PseudoValue("status")
			for _, h := range frame.Fields {
				if h.Name == "x-route" {
					out += " " + h.Value
				}
			}
			return out
		case *http2.RSTStreamFrame:
			return frame.ErrCode.String()
		case *http2.GoAwayFrame:
			return frame.ErrCode.String()
		}
	}
}

func TestServe_HTTP2TargetMustBeAPath(t *testing.T) {
	up := echo(t, "a")
	l := newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c")))...)
	for path, want := range map[string]string{
		"/x?a b": "400", "/x?a HTTP/1.0": "400", "http://a.example/x": "PROTOCOL_ERROR", "/x?a=b": "200", "/x\x7f": "PROTOCOL_ERROR",
	} {
		if got := l.h2(":method", "GET", ":scheme", "http", ":path", path, ":authority", "a.example"); got != want {
			t.Errorf("%q: %s, want %s", path, got, want)
		}
	}
}

func TestServe_HTTP2RefusalKeepsTheConnection(t *testing.T) {
	l := newLab(t, catchAll(tag("it", `{"prefix":"/"}`)))
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	// A transport's pool may dial again before it has stored its first connection.
	conn, err := (&http.Transport{Protocols: &protocols}).NewClientConn(t.Context(), "http", strings.TrimPrefix(l.base, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for range 3 {
		req, err := http.NewRequestWithContext(t.Context(), "GET", l.base+"/a%00", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := conn.RoundTrip(req)
		if err != nil || resp.StatusCode != 400 {
			t.Fatal(resp, err)
		}
		_ = resp.Body.Close()
	}
}

func TestServe_HTTP2AuthorityCannotNameAPath(t *testing.T) {
	l := newLab(t,
		vhost("a|admin", []string{"a.example/admin", "a.example/admin/", "a.example/admin/*"}, tag("open", `{"prefix":"/"}`)),
		vhost("a|", []string{"a.example/", "a.example/*"}, tag("guarded", `{"prefix":"/"}`)),
		catchAll(tag("star", `{"prefix":"/"}`)))
	for authority, want := range map[string]string{
		"a.example": "200 guarded", "a.example:80": "200 guarded", "a.example/admin": "400", "a.example/admin?": "400", "a.example#": "400", `a.example\`: "400", "a example": "400",
		"": "400", "a.example|": "400",
	} {
		if got := l.h2(":method", "GET", ":scheme", "http", ":path", "/x", ":authority", authority); got != want {
			t.Errorf("%q: %s, want %s", authority, got, want)
		}
	}
}

func TestServe_HTTP2MethodCannotNameAPath(t *testing.T) {
	l := newLab(t, catchAll(tag("it", `{"prefix":"/"}`)))
	for method, want := range map[string]string{"GET": "200 it", "QUERY": "200 it", "GET /admin?": "400", "GET\t/admin?": "400"} {
		if got := l.h2(":method", method, ":scheme", "http", ":path", "/x", ":authority", "a.example"); got != want {
			t.Errorf("%q: %s, want %s", method, got, want)
		}
	}
}

func TestAddrPortOf_DropsTheZone(t *testing.T) {
	for text, want := range map[string]string{
		"[fe80::1%eth0]:80": "[fe80::1]:80", "[::ffff:10.0.0.1]:80": "10.0.0.1:80", "10.0.0.1:80": "10.0.0.1:80", "[2001:db8::1]:80": "[2001:db8::1]:80",
	} {
		if got := addrPortOf(text).String(); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func TestReplay_KeepsWhatAClosedReaderRead(t *testing.T) {
	src, client := io.Pipe()
	body := &replay{src: src, limit: 100, progress: func() {}}
	first, err := body.reader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var late sync.WaitGroup
	late.Go(func() { _, _ = first.Read(make([]byte, 10)) })
	write := func(s string) {
		if _, err := io.WriteString(client, s); err != nil {
			t.Error(err)
		}
	}
	// The reader is closed while it waits, as the HTTP/2 transport does it.
	testwait.Until(t, "it waits", body.awaited)
	_ = first.Close()
	late.Wait() // although the client is silent
	second, err := body.reader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	late.Go(func() {
		write("he")
		write("llo")
		_ = client.Close()
	})
	if got, err := io.ReadAll(second); err != nil || string(got) != "hello" {
		t.Errorf("%q %v", got, err)
	}
	late.Wait()
}

// refusingServer speaks HTTP/2 and refuses every stream.
func refusingServer(t *testing.T, refused *atomic.Int64) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			t.Cleanup(func() { _ = conn.Close() })
			serving.Go(func() {
				defer conn.Close()
				if _, err := io.ReadFull(conn, make([]byte, len(http2.ClientPreface))); err != nil {
					return
				}
				f := http2.NewFramer(conn, conn)
				_ = f.WriteSettings()
				for {
					frame, err := f.ReadFrame()
					if err != nil {
						return
					}
					if h, ok := frame.(*http2.HeadersFrame); ok {
						refused.Add(1)
						_ = f.WriteRSTStream(h.StreamID, http2.ErrCodeRefusedStream)
					}
				}
			})
		}
	})
	t.Cleanup(func() {
		_ = ln.Close()
		serving.Wait()
	})
	return "http://" + ln.Addr().String()
}

func TestRetry_RefusedStreamGoesToAnotherHost(t *testing.T) {
	var refused atomic.Int64
	good := echo(t, "good")
	l := newLab(t, res("c", clusterOf("c", options(`{"explicitHttpConfig":{"http2ProtocolOptions":{}}}`), options(apiRetry))),
		assignmentOf("c", refusingServer(t, &refused), good.URL), catchAll(to("/", "c")))
	for range 4 {
		if a := l.do("POST", "/", body("hello")); a.status != 200 || a.seen.Body != "hello" {
			t.Errorf("%d %q", a.status, a.body)
		}
	}
	// net/http retries at the same host once immediately, and then after pauses of seconds.
	if n := refused.Load(); n < 1 || n > 2*4 {
		t.Errorf("%d streams of 4 requests were refused", n)
	}
}

func TestRelay_TunnelBeginsAfterTheBody(t *testing.T) {
	t.Parallel()
	l := labBefore(t, func(w http.ResponseWriter, _ *http.Request) {
		if conn, rw, err := http.NewResponseController(w).Hijack(); err == nil {
			defer conn.Close()
			_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			_, _ = io.Copy(conn, rw)
		}
	})
	// The timeout must not end the request before the node has answered, which would give 408.
	l.apply(catchAll(to("/stalled", "c", `,"idleTimeout":"2s","upgradeConfigs":[{"upgradeType":"websocket"}]`), to("/", "c", `,"upgradeConfigs":[{"upgradeType":"websocket"}]`)))
	const handshake = " HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nContent-Length: 4\r\n\r\nbo"
	if got := l.dial().ask("GET /stalled" + handshake); got != http.StatusBadRequest {
		t.Errorf("half of a body got %d", got)
	}
	c := l.dial()
	if got := c.ask("GET /" + handshake + "dy, tunnel\n"); got != http.StatusSwitchingProtocols {
		t.Fatalf("got %d", got)
	}
	if got, err := c.ReadString('\n'); got != "body, tunnel\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestForward_UnsendableRequestIsNoUpstreamFailure(t *testing.T) {
	up := echo(t, "a")
	l := newLab(t, res("c", clusterOf("c", settings(`{"outlierDetection":{"splitExternalLocalOriginErrors":true,"consecutiveLocalOriginFailure":1,"consecutive5xx":1,"maxEjectionPercent":100,
		"enforcingSuccessRate":0,"enforcingLocalOriginSuccessRate":0,"enforcingConsecutiveGatewayFailure":0}}`))), assignmentOf("c", up.URL), catchAll(
		to("/cut/", "c", `,"regexRewrite":{"pattern":{"regex":"^/cut/(.*)"},"substitution":"\\1"}`), to("/blank", "c", `,"prefixRewrite":"/a b"`),
		`{"match":{"prefix":"/"},"route":{"cluster":"c"},"requestHeadersToAdd":[{"header":{"key":"a","value":"%QUERY_PARAM(a)%"}}]}`))
	for _, target := range []string{"http://a<b/", "/cut/http:x", "/blank", "/?a=%01"} {
		for _, request := range []string{usual(target), strings.Replace(chunkedPost, "/", target, 1) + chunkedAB} {
			c := l.dial()
			if got := c.ask(request); got != http.StatusBadRequest {
				t.Errorf("%.20q: got %d", request, got)
			}
			_ = c.Close()
		}
	}
	if l.hostOf("c", up.URL).ejected.Load() {
		t.Error("the endpoint was ejected for it")
	}
}

func TestRetry_TimeoutDuringTheBackOffFreesTheConnection(t *testing.T) {
	url, _, left := rawUpstream(t, "HTTP/1.1 503 No\r\nContent-Length: 2\r\n\r\nno", false)
	l := newLab(t, append(edsCluster("c", url), catchAll(to("/", "c",
		`,"idleTimeout":"0.1s","retryPolicy":{"retryOn":"5xx","retryBackOff":{"baseInterval":"1000000s"}}`)))...)
	if got := l.dial().ask(usual("/")); got != http.StatusGatewayTimeout {
		t.Errorf("got %d", got)
	}
	testwait.Until(t, "the connection is closed", func() bool { return len(left) > 0 && l.metric("upstream_connections") == 0 })
}
