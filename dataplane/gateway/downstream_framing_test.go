package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

const chunkedAB = "2\r\nab\r\n0\r\n\r\n"

func TestFraming_FaultyRequestEndsItsConnection(t *testing.T) {
	l := newLab(t, catchAll(tag("it", `{"prefix":"/"}`)))
	secure := l.listenWithTLS()
	for _, faulty := range []string{
		"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n",
		"POST / HTTP/1.1\r\nHost: a\ntransfer-encoding: chunked\ncontent-length: 0\n\n",
		"POST / HTTP/1.0\r\nHost: a\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n",
		"POST / HTTP/1.1\r\nHost: a\r\nContent-Length:\r\n 2\r\n\r\n",
	} {
		for _, c := range []*rawConn{l.dial(), secure()} { // on the fast path
			c.send(posted("/", faulty) + faulty)
			if first, second := c.answer().status, c.answer().status; first != 200 || second != 400 {
				t.Fatalf("%q: got %d and %d, want 200 and 400", faulty, first, second)
			}
			c.closed()
		}
		for _, c := range []*rawConn{l.dial(), secure()} {
			// A body that looks like the faulty head is only a body.
			c.send("\r\n" + usual("/") + fmt.Sprintf("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(faulty), faulty) +
				"PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n" + chunkedAB + "\r\n\r\n" + faulty)
			for i, want := range []int{200, 200, 200, 400} {
				if got := c.answer().status; got != want {
					t.Fatalf("%q: response %d is %d, want %d", faulty, i, got, want)
				}
			}
			c.closed()
		}
	}
}

func TestServe_PragmaGainsNoCacheControl(t *testing.T) {
	l := newLab(t, catchAll(tag("implied", `{"prefix":"/","headers":[{"name":"cache-control","presentMatch":true}]}`), tag("plain", `{"prefix":"/"}`)))
	for more, want := range map[string]string{"": "plain", "Cache-Control: no-cache\r\n": "implied"} {
		if got := l.raw("GET / HTTP/1.1\r\nHost: a\r\nPragma: no-cache\r\n" + more + "\r\n").header.Get("X-Route"); got != want {
			t.Errorf("with %q: route %q, want %q", more, got, want)
		}
	}
}

func TestForward_ResponsesOfANode(t *testing.T) {
	for head, want := range map[string]string{
		"200 OK\r\nContent-Length: 0\r\nPragma: no-cache":                            `200 []`,
		"200 OK\r\nContent-Length: 0\r\nPragma: no-cache\r\ncache-control: no-cache": `200 ["no-cache"]`,
		"200 OK\r\nContent-Length: 1\r\nContent-Length: 2":                           `502 []`,
		"200 OK\r\nContent-Length: -1":                                               `502 []`,
		"200 OK\r\nTransfer-Encoding: gzip":                                          `502 []`,
		"200 OK\r\ntransfer-encoding  : chunked":                                     `502 []`,
		"200 OK\r\nContent-Length: 0\r\nCache-Control : private":                     `200 []`,
		"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Length: 0":         `502 []`,
		"099 Low\r\nContent-Length: 0":                                               `502 []`,
	} {
		l := labBefore(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
				_, _ = io.WriteString(conn, strings.Replace("HTTP/1.1 "+head, "HTTP/1.1 HTTP/", "HTTP/", 1)+"\r\nConnection: close\r\n\r\n")
				_ = conn.Close()
			}
		})
		for _, request := range []string{usual("/"), posted("/", "ab"), posted("/", strings.Repeat("x", http1.MaxDirectBody+1))} {
			c := l.dial()
			c.send(request)
			raw := &strings.Builder{}
			c.Reader = bufio.NewReader(io.TeeReader(c.Conn, raw))
			a := c.answer()
			if !strings.Contains(raw.String(), "Cache-Control") {
				delete(a.header, "Cache-Control") // the test's own net/http has added it
			}
			if got := fmt.Sprintf("%d %q", a.status, a.header["Cache-Control"]); got != want {
				t.Errorf("%q to %.4s: got %s, want %s", head, request, got, want)
			}
		}
	}
}

func TestServe_HandshakeWithAChunkedBodyIsRefused(t *testing.T) {
	l := newLab(t, append(edsCluster("c", echo(t, "a").URL), catchAll(to("/", "c", `,"upgradeConfigs":[{"upgradeType":"websocket"}]`)))...)
	a := l.raw("POST / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\nTransfer-Encoding: chunked\r\n\r\n" + chunkedAB)
	if a.status != http.StatusBadRequest {
		t.Errorf("got %d", a.status)
	}
}

func TestServe_UnescapedUTF8(t *testing.T) {
	l := newLab(t, append(edsCluster("c", echo(t, "a").URL), catchAll(to("/", "c")))...)
	if a := l.raw(usual("/é?q=é")); a.seen == nil || a.seen.URI != "/%C3%A9?q=é" {
		t.Errorf("got %d %+v", a.status, a.seen)
	}
	if a := l.raw(usual("/?q=\xc3%A9")); a.status != http.StatusBadRequest {
		t.Errorf("half of a character got %d", a.status)
	}
}
