package gateway

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/internal/testwait"
)

// These fuzzers show that for the same bytes the gateway and net/http see the same messages, or the gateway stops.

// scriptedConn delivers a text in pieces, and keeps what is written.
type scriptedConn struct {
	net.Conn // nil
	closed   chan struct{}

	mu       sync.Mutex
	text     string
	pieces   []byte // their lengths; a piece of an odd length comes later than bodyWait
	left     int    // of the current piece
	deadline time.Time
	written  bytes.Buffer
}

func newScriptedConn(text string, pieces []byte) *scriptedConn {
	return &scriptedConn{text: text, pieces: pieces, closed: make(chan struct{})}
}

func (c *scriptedConn) Read(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.text == "" {
		return 0, io.EOF
	}
	if c.left == 0 {
		c.left = len(c.text)
		if len(c.pieces) > 0 {
			c.left, c.pieces = min(c.left, max(1, int(c.pieces[0]))), c.pieces[1:]
			if c.left%2 == 1 && !c.deadline.IsZero() && time.Until(c.deadline) <= bodyWait {
				return 0, os.ErrDeadlineExceeded
			}
		}
	}
	n := copy(p, c.text[:c.left])
	c.text, c.left = c.text[n:], c.left-n
	return n, nil
}

func (c *scriptedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.written.Write(p)
}

func (c *scriptedConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	return nil
}

func (c *scriptedConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-c.closed:
	default:
		close(c.closed)
	}
	return nil
}

// CloseWrite ends the script too, because net/http then sleeps before it calls Close.
func (c *scriptedConn) CloseWrite() error              { return c.Close() }
func (*scriptedConn) SetDeadline(time.Time) error      { return nil }
func (*scriptedConn) SetWriteDeadline(time.Time) error { return nil }
func (*scriptedConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (*scriptedConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }

// withoutImplied removes a Cache-Control that net/http or http1.FramedConn may have added for a Pragma.
func withoutImplied(h http.Header) http.Header {
	if values := h["Cache-Control"]; h["Pragma"] != nil && len(values) == 1 && (values[0] == "" || values[0] == "no-cache") {
		h = h.Clone()
		delete(h, "Cache-Control")
	}
	return h
}

// seenRequest is a request that a parser has found.
type seenRequest struct {
	method, head, body string
	whole              bool
}

func see(r *http.Request, readBody bool) seenRequest {
	s := seenRequest{method: r.Method, head: fmt.Sprintf("%s %q %s %q %q %d", r.Method, r.RequestURI, r.Proto, r.Host, withoutImplied(r.Header), r.ContentLength)}
	if readBody {
		body, err := io.ReadAll(r.Body)
		s.body, s.whole = string(body), err == nil
	}
	return s
}

// requestsByNetHTTP returns the requests of a connection. Unlike net/http, it skips empty lines before each (RFC 9112, 2.2).
func requestsByNetHTTP(text string) (all []seenRequest) {
	for in := bufio.NewReader(strings.NewReader(text)); ; {
		if next, _ := in.Peek(2); bytes.HasPrefix(next, []byte("\n")) || bytes.HasPrefix(next, []byte("\r")) {
			_, _ = in.Discard(1)
			continue
		}
		r, err := http.ReadRequest(in)
		if err != nil {
			return all
		}
		// In HTTP/1.0 http.Server finds a keep-alive that ReadRequest does not, such as before a blank.
		if all = append(all, see(r, true)); (r.Close && r.ProtoAtLeast(1, 1)) || !all[len(all)-1].whole {
			return all
		}
	}
}

// parserLab is a listener whose handler only records requests.
type parserLab struct {
	*listenerServer
	mu    sync.Mutex
	seen  []seenRequest
	style byte // bit n%4: request n is left unread; bit 4+n%4: its response has no length
}

func newParserLab(tb testing.TB) *parserLab {
	g := &Gateway{log: slog.New(slog.DiscardHandler), admission: &admission{}}
	l := &parserLab{listenerServer: &listenerServer{acceptor: g.newAcceptor(handedConns{}), gw: g, upgrades: tb.Context()}}
	l.handler, l.stats = l, &listenerStats{}
	l.http = newHandoff(l.listenerServer)
	var running sync.WaitGroup
	running.Go(l.http.run)
	tb.Cleanup(func() {
		// net/http sleeps between CloseWrite and Close, and its goroutines must not outlive the test.
		testwait.Until(tb, "all connections are closed", func() bool { return l.connected.Load() == 0 })
		_ = l.http.Close()
		running.Wait()
	})
	return l
}

func (l *parserLab) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.seen)
	read := l.style>>(n%4)&1 == 0
	s := see(r, read)
	l.seen = append(l.seen, s)
	if read && !s.whole {
		w.Header().Set("Connection", "close") // as finishBody does
	}
	body := strconv.Itoa(n)
	if l.style>>(4+n%4)&1 == 0 {
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	}
	_, _ = io.WriteString(w, body)
}

// play returns the requests that the handler gets, and the bytes that the client gets.
func (l *parserLab) play(text string, pieces []byte, style byte) ([]seenRequest, string) {
	l.mu.Lock()
	l.seen, l.style = nil, style
	l.mu.Unlock()
	conn := newScriptedConn(text, pieces)
	l.serve(l.track(conn))
	<-conn.closed
	l.mu.Lock()
	defer l.mu.Unlock()
	conn.mu.Lock()
	defer conn.mu.Unlock()
	return l.seen, conn.written.String()
}

var pipelines = []string{
	usual("/1") + posted("/2", usual("/body")) + usual("/3"),
	posted("/1", "ab") + chunkedPost + "2;a=b\r\nab\r\n0\r\nA: 1\r\n\r\n" + usual("/3"),
	usual("/1") + "HEAD /2 HTTP/1.1\r\nHost: a\r\n\r\n\r\n" + posted("/3", "ab") + usual("/4"),
	posted("/1", strings.Repeat("x", 5000)) + usual("/2"),
	usual("/1") + "POST /2 HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\nab" + usual("/3"),
	usual("/1") + "GET http://b/2 HTTP/1.0\nHost: a\nConnection: keep-alive\nPragma: no-cache\n\n" + usual("/3"),
}

func TestPipelines_AreServedWholeHoweverTheyArrive(t *testing.T) {
	t.Parallel()
	l := newParserLab(t)
	for _, text := range pipelines {
		want := requestsByNetHTTP(text)
		for first := range byte(160) {
			if got, _ := l.play(text, []byte{first, 3, 2}, 0); !slices.Equal(got, want) || len(want) < 2 {
				t.Fatalf("%.80q, cut at %d:\n got %v\nwant %v", text, first, got, want)
			}
		}
	}
}

// FuzzConnection covers the fast path, the handover to http.Server at any point, http1.FramedConn and the framing of responses.
func FuzzConnection(f *testing.F) {
	for _, text := range pipelines {
		f.Add(text, []byte{}, byte(0))
		f.Add(text, []byte{80, 7, 2}, byte(0x52))
	}
	for _, headers := range []string{
		"Content-Length: 2\r\nTransfer-Encoding: chunked", "Content-Length: 2\r\nContent-Length: 2", "Content-Length:\r\n 2",
		"Transfer-Encoding: chunked\r\nTrailer: A", "Connection: close", "Connection: upgrade\r\nUpgrade: websocket", "Transfer-Encoding: identity",
	} {
		f.Add(usual("/1")+"POST /2 HTTP/1.1\r\nHost: a\r\n"+headers+"\r\n\r\n"+chunkedAB+usual("/3"), []byte{}, byte(0))
	}
	f.Add("GET /1 HTTP/1.0\r\nConnection: keep-alive x\r\n\r\n"+usual("/2"), []byte{}, byte(0))
	l := newParserLab(f)
	f.Fuzz(func(t *testing.T, text string, pieces []byte, style byte) {
		if strings.Contains(text, http1.HTTP2Preface) {
			t.Skip("not HTTP/1")
		}
		got, written := l.play(text, pieces, style)
		want, responses := requestsByNetHTTP(text), bufio.NewReader(strings.NewReader(written))
		for i, g := range got {
			if i >= len(want) || g.head != want[i].head || !strings.HasPrefix(want[i].body, g.body) || (g.whole && g != want[i]) {
				t.Fatalf("request %d of %q:\n got %+v\nwant %+v", i, text, got, want)
			}
			resp, err := finalResponse(responses, g.method)
			if err != nil {
				t.Fatalf("response %d in %q: %v", i, written, err)
			}
			if body, err := io.ReadAll(resp.Body); resp.Body.Close() != nil || err != nil || (g.method != http.MethodHead && string(body) != strconv.Itoa(i)) {
				t.Fatalf("response %d in %q: %q, %v", i, written, body, err)
			}
		}
	})
}

// finalResponse is http.ReadResponse without interim responses.
func finalResponse(in *bufio.Reader, method string) (*http.Response, error) {
	for {
		resp, err := http.ReadResponse(in, &http.Request{Method: method})
		if err != nil || resp.StatusCode/100 != 1 || resp.StatusCode == http.StatusSwitchingProtocols {
			return resp, err
		}
	}
}

// readableSocket returns a socket with unread input. It stands for that of a scriptedConn, whose reads never wait.
func readableSocket(tb testing.TB) syscall.RawConn {
	tb.Helper()
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = conn.Close() })
	if _, err := conn.WriteTo([]byte("x"), conn.LocalAddr()); err != nil {
		tb.Fatal(err)
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		tb.Fatal(err)
	}
	return raw
}

// FuzzUpstreamConnection covers the responses on a direct connection, and when it is used again.
func FuzzUpstreamConnection(f *testing.F) {
	const ok = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
	for _, first := range []string{
		ok, "HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n" + ok, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nA: 1\r\n\r\n",
		"HTTP/1.1 204 No Content\r\nContent-Length: 2\r\n\r\n", "HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nContent-Length: 0\r\n\r\n",
		"HTTP/1.1 200 OK\r\nPragma: no-cache\r\nCache-Control: private\r\nContent-Length: 1\r\n\r\nx", "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n",
		"HTTP/1.1 101 Switching Protocols\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
	} {
		f.Add(first+ok+ok, []byte{byte(len(first)), byte(len(ok))}, byte(0))
		f.Add(first+ok, []byte{20, byte(max(len(first), 21) - 20)}, byte(2))
	}
	show := func(resp *http.Response) (string, bool) {
		body, err := io.ReadAll(resp.Body)
		return fmt.Sprintf("%d %q %d %q %t %q", resp.StatusCode, withoutImplied(resp.Header), resp.ContentLength, body, err == nil, resp.Trailer), err == nil
	}
	socket := readableSocket(f)
	f.Fuzz(func(t *testing.T, text string, pieces []byte, heads byte) {
		pool := newDirect(&transportConfig{}, dialer{gw: &Gateway{}})
		pool.sweeping = time.NewTimer(time.Hour) // a sweep would read from a socket
		defer pool.close()
		c := &directConn{Conn: newScriptedConn(text, pieces), raw: socket, address: "a"}
		c.in = bufio.NewReader(c)
		in := bufio.NewReader(strings.NewReader(text))
		for i := 0; i == len(pool.idle["a"]); i++ { // each reuse adds c again
			req := &http.Request{Method: []string{http.MethodGet, http.MethodHead}[heads>>(i%8)&1], URL: &url.URL{Host: "a"}}
			c.since = time.Time{} // or exchange would read from a socket
			got, err := pool.exchange(t.Context(), c, req)
			if err != nil {
				return
			}
			want, err := finalResponse(in, req.Method)
			if err != nil {
				t.Fatalf("took response %d of %q, which net/http refuses: %v", i, text, err)
			}
			gotText, _ := show(got)
			wantText, whole := show(want)
			_, _ = got.Body.Close(), want.Body.Close()
			if reused := len(pool.idle["a"]) > i; gotText != wantText || (reused && (!whole || want.Close || want.StatusCode < http.StatusOK)) {
				t.Fatalf("response %d of %q, reused %t:\n got %s\nwant %s", i, text, reused, gotText, wantText)
			}
		}
	})
}
