package http1

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// FuzzReadResponse holds the shortcut against net/http: both read the same, and leave the same.
func FuzzReadResponse(f *testing.F) {
	for _, headers := range []string{
		"Content-Length: 2", "content-length:\t2 \r\nx-a:\r\nConnection: keep-alive", "Content-Length: 0", "Content-Length: 99",
		"Content-Length: +2", "Content-Length: 2\r\nContent-Length: 3", "Content-Length: 2\r\nTransfer-Encoding: chunked",
		"Content-Length: 2\r\nConnection: close", "Content-Length: 2\r\nA: 1\r\n 2", "Content-Length: 2\r\nA: 1\nB: 2",
		"Content-Length: 2\r\nSet-Cookie: a\r\nSet-Cookie: b", "Content-Length : 2", "Content-Length: 2\r\nPragma: no-cache", "A: 1",
	} {
		f.Add("HTTP/1.1 200 OK\r\n" + headers + "\r\n\r\nokand more")
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, method := range []string{http.MethodGet, http.MethodHead} {
			by := func(read func(*bufio.Reader, *http.Request) (*http.Response, error)) string {
				in := bufio.NewReader(strings.NewReader(text))
				resp, err := read(in, &http.Request{Method: method})
				if err != nil {
					return "refused"
				}
				body, err := io.ReadAll(resp.Body)
				rest, _ := io.ReadAll(in)
				return fmt.Sprintf("%s %q %d %t %q %v %q", resp.Status, resp.Header, resp.ContentLength, resp.Close, body, err, rest)
			}
			if got, want := by(ReadResponse), by(http.ReadResponse); got != want {
				t.Errorf("%s of %q:\n got %s\nwant %s", method, text, got, want)
			}
		}
	})
}

// FuzzReadUsualRequest shows that a request is read as net/http reads it, or is left to net/http.
func FuzzReadUsualRequest(f *testing.F) {
	for _, head := range []string{
		"GET /a?b HTTP/1.1\r\nhost: a:1\r\nAccept: */* ", "GET / HTTP/1.0\r\nHost: a", "GET /%zz HTTP/1.1\r\nHost: a", "GET http://b/ HTTP/1.1\r\nHost: a",
		"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2", "POST / HTTP/1.1\r\nHost: a\r\ntransfer-encoding: chunked", "GET / HTTP/1.1\r\nHost: a\r\nHost: b",
		"GET / HTTP/1.1\r\nHost: a\r\nA: 1\nContent-Length: 2", "GET / HTTP/1.1\r\nHost: a\r\nConnection: close", "GET / HTTP/1.1\r\nHost: a\r\nContent-Length : 2",
		"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 0", "GET / HTTP/1.1\r\nHost: a\r\ncontent-length:\t04 ", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5",
		"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: +2", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length:", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2, 2",
		"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nContent-Length: 3", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 18446744073709551618",
		"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nTransfer-Encoding: chunked", "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nTrailer: A",
	} {
		f.Add(head + "\r\n\r\nnext")
	}
	f.Fuzz(func(t *testing.T, text string) {
		show := func(r *http.Request, in io.Reader) string {
			body, err := io.ReadAll(r.Body)
			rest, _ := io.ReadAll(in)
			return fmt.Sprintf("%s %s %s %q %d %t %q %v %q", r.Method, r.RequestURI, r.Host, r.Header, r.ContentLength, r.Close, body, err, rest)
		}
		in, other := &BufferedConn{In: bufio.NewReader(strings.NewReader(text))}, bufio.NewReader(strings.NewReader(text))
		_, _ = in.In.Peek(1)
		got, want := &http.Request{Body: http.NoBody}, &http.Request{Body: http.NoBody}
		if ReadUsualRequest(in, got, func() {}) {
			var err error
			if want, err = http.ReadRequest(other); err != nil {
				t.Fatalf("took %q, which net/http refuses: %v", text, err)
			}
		}
		if got, want := show(got, in), show(want, other); got != want {
			t.Errorf("%q:\n got %s\nwant %s", text, got, want)
		}
	})
}

func posted(body string) string {
	return fmt.Sprintf("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

func TestReadUsualRequest_TakesBodiesThatFit(t *testing.T) {
	fits := strings.Repeat("x", MaxDirectBody)
	for _, c := range []struct {
		name, first, later string
		taken, waits       bool
	}{
		{"in one piece", posted("ab"), "", true, false},
		{"in two pieces", strings.TrimSuffix(posted("ab"), "b"), "b", true, true},
		{"truncated", strings.TrimSuffix(posted("ab"), "b"), "", false, true},
		{"the longest", posted(fits), "", true, true},
		{"longer than the buffer and truncated", strings.TrimSuffix(posted(fits), "x"), "", false, true},
		{"one byte longer", posted(fits + "x"), "", false, false},
		{"with Expect", "POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n", "ab", false, false},
	} {
		in := &BufferedConn{In: bufio.NewReader(io.MultiReader(strings.NewReader(c.first), strings.NewReader(c.later)))}
		_, _ = in.In.Peek(1)
		waits, want := false, c.first+c.later
		taken := ReadUsualRequest(in, &http.Request{}, func() { waits = true })
		if taken {
			want = ""
		}
		if rest, _ := io.ReadAll(in); taken != c.taken || waits != c.waits || string(rest) != want {
			t.Errorf("%s: taken %t, waits %t, leaves %q", c.name, taken, waits, rest)
		}
	}
}

func TestAppendRequest_RefusesABodyOfAnotherLength(t *testing.T) {
	for _, text := range []string{"a", "abc"} {
		req := &http.Request{Method: http.MethodPost, URL: &url.URL{Host: "a"}, ContentLength: 2, Body: io.NopCloser(strings.NewReader(text))}
		if got, err := AppendRequest(nil, req); err == nil {
			t.Errorf("wrote %q", got)
		}
	}
}

func TestAppendRequest_IsReadLikeThatOfNetHTTP(t *testing.T) {
	read := func(text []byte) string {
		r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(text)))
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		body, err := io.ReadAll(r.Body)
		return fmt.Sprint(r.Method, r.RequestURI, r.Host, r.Header, r.Close, body, err)
	}
	to := &url.URL{Host: "127.0.0.1:1", Opaque: "/a%2Fb", RawQuery: "q=1"}
	for _, req := range []*http.Request{
		{Method: "GET", URL: to, Host: "a.example.com", Header: http.Header{"User-Agent": {""}, "A": {"1", "", "2"}}},
		{Method: "POST", URL: to, Close: true, Header: http.Header{"User-Agent": {"curl"}}},
		{Method: "DELETE", URL: to, Header: http.Header{"User-Agent": {""}, "Content-Length": {"5"}, "Transfer-Encoding": {"chunked"}, "Host": {"b"}}},
		{Method: "POST", URL: to, ContentLength: 2, Header: http.Header{"User-Agent": {""}, "Content-Length": {"5"}, "Transfer-Encoding": {"chunked"}}},
		{Method: "GET", URL: to, ContentLength: MaxDirectBody, Close: true, Header: http.Header{"User-Agent": {""}}},
	} {
		rewind := func() {
			if req.ContentLength > 0 {
				req.Body = io.NopCloser(strings.NewReader(strings.Repeat("x", int(req.ContentLength))))
			}
		}
		rewind()
		var want bytes.Buffer
		byTransport := *req
		byTransport.Header = TransportHeader(req)
		if err := byTransport.Write(&want); err != nil {
			t.Fatal(err)
		}
		rewind()
		if got, err := AppendRequest(nil, req); err != nil || read(got) != read(want.Bytes()) {
			t.Errorf("got %q, %v, want %q", got, err, &want)
		}
	}
}

func TestAppendRequest_RefusesLineBreaks(t *testing.T) {
	const text = "a\r\nB: 1"
	for place, req := range map[string]*http.Request{
		"path":  {URL: &url.URL{Opaque: "/" + text}},
		"host":  {URL: &url.URL{}, Host: text},
		"name":  {URL: &url.URL{}, Header: http.Header{text: {"1"}}},
		"value": {URL: &url.URL{}, Header: http.Header{"A": {text}}},
	} {
		if got, err := AppendRequest(nil, req); err == nil {
			t.Errorf("%s: wrote %q", place, got)
		}
	}
}

func TestAppendHeader_KeepsAValueOnItsLine(t *testing.T) {
	if got := string(AppendHeader(nil, "A", "1\r\nB: 2")); got != "\r\nA: 1  B: 2" {
		t.Errorf("got %q", got)
	}
}
