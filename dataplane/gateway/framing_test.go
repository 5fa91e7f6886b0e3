package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"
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

// requestText draws a request that is valid or nearly so.
func requestText(t *rapid.T) string {
	pick := func(label string, from ...string) string { return rapid.SampledFrom(from).Draw(t, label) }
	text := pick("method", "GET", "GET", "POST", "HEAD", "QUERY") + " " + pick("target", "/", "/a?b=é", "/%zz", "//a/../b", "*", "http://b/") +
		pick("version", " HTTP/1.1", " HTTP/1.1", " HTTP/1.1", " HTTP/1.0") + "\r\nHost: a\r\n"
	for range rapid.IntRange(0, 3).Draw(t, "headers") {
		text += pick("name", "A", "a", "X-B", "Connection", "Expect", "Upgrade", "Cookie", "A b") + ":" +
			pick("value", "", " 1", "\tclose ", " keep-alive", " é", " \x00") + pick("end", "\r\n", "\r\n", "\r\n", "\n")
	}
	body := pick("body", "", "ab", "\r\n\r\n", "0\r\n\r\n", "GET / HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n")
	switch framing := pick("framing", "none", "none", "length", "chunks"); {
	case framing == "length":
		return fmt.Sprintf("%scontent-LENGTH:\t0%d \r\n\r\n%s", text, len(body), body)
	case framing == "chunks" && body != "" && strings.Contains(text, "HTTP/1.1"):
		return fmt.Sprintf("%sTransfer-Encoding: Chunked\r\n\r\n%X%s\r\n%s\r\n0\r\n%s\r\n", text, len(body), pick("extension", "", " ", ";a=1"), body, pick("trailer", "", "A: 1\r\n"))
	}
	return text + "\r\n"
}

// requestsIn describes the requests that net/http reads, until the first error. With fast, the fast path
// reads those that it takes.
func requestsIn(in *bufio.Reader, fast bool) []string {
	var all []string
	for c := (&bufferedConn{in: in}); ; {
		_, err := c.in.Peek(1)
		r := &http.Request{Body: http.NoBody}
		if err == nil && (!fast || !readUsualRequest(c, r, func() {})) {
			r, err = http.ReadRequest(c.in)
		}
		if err != nil {
			return append(all, err.Error())
		}
		body, err := io.ReadAll(r.Body)
		all = append(all, fmt.Sprintf("%s %s %s %q %t %q %v", r.Method, r.RequestURI, r.Host, r.Header, r.Close, body, err))
	}
}

func framed(r io.Reader) *bufio.Reader {
	return bufio.NewReader(&framedConn{bufferedConn: &bufferedConn{in: bufio.NewReader(r)}})
}

// Empty lines are dropped only between requests, so equal results show equal boundaries.
func TestFraming_ReadsPipelinesAsNetHTTPDoes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		requests := rapid.SliceOfN(rapid.Custom(requestText), 1, 5).Draw(t, "requests")
		plain, spaced := strings.Join(requests, ""), "\n"+strings.Join(requests, "\r\n")
		want := fmt.Sprintf("%q", requestsIn(bufio.NewReader(strings.NewReader(plain)), false))
		for name, got := range map[string][]string{
			"the fast path": requestsIn(bufio.NewReader(strings.NewReader(plain)), true),
			"framed":        requestsIn(framed(strings.NewReader(spaced)), false),
			"byte by byte":  requestsIn(framed(iotest.OneByteReader(strings.NewReader(spaced))), false),
		} {
			if got := fmt.Sprintf("%q", got); got != want {
				t.Fatalf("%s:\n got %s\nwant %s", name, got, want)
			}
		}
	})
}

// FuzzFramedConn shows that no request with two framings gets past, whatever precedes it.
func FuzzFramedConn(f *testing.F) {
	const post = "POST / HTTP/1.1\r\nHost: a\r\n"
	for _, before := range []string{"", usual("/"), post + "Content-Length: 2\r\n\r\nab", post + "Transfer-Encoding: chunked\r\n\r\n" + chunkedAB, post + "A: 1\r\n \r\n\r\n"} {
		f.Add(before)
	}
	f.Fuzz(func(t *testing.T, before string) {
		if strings.Contains(before, "PRI * HTTP/2.0") {
			t.Skip("http.Server reads no HTTP/1 after it")
		}
		in := framed(strings.NewReader(before + post + "Faulty: 1\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n" + chunkedAB))
		for {
			r, err := http.ReadRequest(in)
			if err != nil {
				return
			}
			if r.Header["Faulty"] != nil && !strings.Contains(strings.ToLower(before), "faulty") {
				t.Fatalf("accepted after %q", before)
			}
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				return
			}
		}
	})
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
		for _, request := range []string{usual("/"), posted("/", "ab"), posted("/", strings.Repeat("x", maxDirectBody+1))} {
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
