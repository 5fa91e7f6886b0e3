package gateway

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
			if got, want := by(readResponse), by(http.ReadResponse); got != want {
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
	} {
		f.Add(head + "\r\n\r\nnext")
	}
	f.Fuzz(func(t *testing.T, text string) {
		show := func(r *http.Request, in io.Reader) string {
			rest, _ := io.ReadAll(in)
			return fmt.Sprintf("%s %s %s %q %d %t %q", r.Method, r.RequestURI, r.Host, r.Header, r.ContentLength, r.Close, rest)
		}
		in, other := bufio.NewReader(strings.NewReader(text)), bufio.NewReader(strings.NewReader(text))
		_, _ = in.Peek(1)
		got, want := &http.Request{}, &http.Request{}
		if readUsualRequest(in, got) {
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

func TestAppendRequest_IsReadLikeThatOfNetHTTP(t *testing.T) {
	read := func(text []byte) string {
		r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(text)))
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		return fmt.Sprint(r.Method, r.RequestURI, r.Host, r.Header, r.Close)
	}
	to := &url.URL{Host: "127.0.0.1:1", Opaque: "/a%2Fb", RawQuery: "q=1"}
	for _, req := range []*http.Request{
		{Method: "GET", URL: to, Host: "a.example.com", Header: http.Header{"User-Agent": {""}, "A": {"1", "", "2"}}},
		{Method: "POST", URL: to, Close: true, Header: http.Header{"User-Agent": {"curl"}}},
		{Method: "DELETE", URL: to, Header: http.Header{"User-Agent": {""}, "Content-Length": {"5"}, "Transfer-Encoding": {"chunked"}, "Host": {"b"}}},
	} {
		var want bytes.Buffer
		if err := req.Write(&want); err != nil {
			t.Fatal(err)
		}
		if got, err := appendRequest(nil, req); err != nil || read(got) != read(want.Bytes()) {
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
		if got, err := appendRequest(nil, req); err == nil {
			t.Errorf("%s: wrote %q", place, got)
		}
	}
}
