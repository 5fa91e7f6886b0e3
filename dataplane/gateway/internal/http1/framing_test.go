package http1

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/testseed"
)

func TestMain(m *testing.M) {
	testseed.SetRapid()
	os.Exit(m.Run())
}

const chunkedAB = "2\r\nab\r\n0\r\n\r\n"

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
	for c := (&BufferedConn{In: in}); ; {
		_, err := c.In.Peek(1)
		r := &http.Request{Body: http.NoBody}
		if err == nil && (!fast || !ReadUsualRequest(c, r, func() {})) {
			r, err = http.ReadRequest(c.In)
		}
		if err != nil {
			return append(all, err.Error())
		}
		body, err := io.ReadAll(r.Body)
		all = append(all, fmt.Sprintf("%s %s %s %q %t %q %v", r.Method, r.RequestURI, r.Host, r.Header, r.Close, body, err))
	}
}

func framed(r io.Reader) *bufio.Reader {
	return bufio.NewReader(&FramedConn{BufferedConn: &BufferedConn{In: bufio.NewReader(r)}})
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
	for _, before := range []string{"", "GET / HTTP/1.1\r\nHost: a\r\n\r\n", post + "Content-Length: 2\r\n\r\nab", post + "Transfer-Encoding: chunked\r\n\r\n" + chunkedAB, post + "A: 1\r\n \r\n\r\n"} {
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
