package gateway

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/textproto"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// appendRequest appends a request without a body in HTTP/1.1. It differs from Request.Write in
// that it neither sorts the headers nor adds a User-Agent.
func appendRequest(b []byte, req *http.Request) ([]byte, error) {
	target, host := req.URL.RequestURI(), cmp.Or(req.Host, req.URL.Host)
	if !httpguts.ValidHostHeader(host) || strings.ContainsFunc(target, func(c rune) bool { return c < ' ' || c == 0x7f }) {
		return nil, errors.New("the host or the path is invalid")
	}
	b = append(append(append(b, req.Method...), ' '), target...)
	b = append(append(b, " HTTP/1.1\r\nHost: "...), host...)
	for name, values := range req.Header {
		switch name {
		case "Host", "Content-Length", "Transfer-Encoding", "Trailer":
			continue
		}
		for _, v := range values {
			if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(v) {
				return nil, fmt.Errorf("header %q is invalid", name)
			}
			if v != "" || name != "User-Agent" {
				b = append(append(append(append(b, "\r\n"...), name...), ": "...), v...)
			}
		}
	}
	switch req.Method {
	case http.MethodPost, http.MethodPut, http.MethodPatch:
		b = append(b, "\r\nContent-Length: 0"...)
	}
	if req.Close {
		b = append(b, "\r\nConnection: close"...)
	}
	return append(b, "\r\n\r\n"...), nil
}

// readResponse is http.ReadResponse, with a shortcut for the usual response.
func readResponse(in *bufio.Reader, req *http.Request) (*http.Response, error) {
	if _, err := in.Peek(1); err != nil {
		return nil, err
	}
	held, _ := in.Peek(in.Buffered()) // reads nothing
	if end := bytes.Index(held, []byte("\r\n\r\n")); end >= 0 && req.Method != http.MethodHead {
		if resp := usualResponse(string(held[:end+2])); resp != nil {
			_, _ = in.Discard(end + 4)
			resp.Body = &sizedBody{R: in, N: resp.ContentLength}
			return resp, nil
		}
	}
	return http.ReadResponse(in, req)
}

// usualResponse parses the head of a 200 that has a body of a known length, keeps its
// connection and names no header twice. It returns nil for every other, valid or not.
func usualResponse(head string) *http.Response {
	head, ok := strings.CutPrefix(head, "HTTP/1.1 200 OK\r\n")
	if !ok {
		return nil
	}
	values := make([]string, strings.Count(head, "\n"))
	h := make(http.Header, len(values))
	var length uint64
	for i := range values {
		var line string
		line, head, _ = strings.Cut(head, "\r\n")
		name, value, ok := strings.Cut(line, ":")
		if !ok || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil
		}
		name, values[i] = textproto.CanonicalMIMEHeaderKey(name), textproto.TrimString(value)
		switch {
		case name == "Transfer-Encoding", name == "Pragma", name == "Connection" && values[i] != "keep-alive":
			return nil
		case name == "Content-Length":
			var err error
			if length, err = strconv.ParseUint(values[i], 10, 63); err != nil {
				return nil
			}
		}
		h[name] = values[i : i+1 : i+1]
	}
	if length == 0 || len(h) < len(values) {
		return nil
	}
	return &http.Response{Status: "200 OK", StatusCode: http.StatusOK, ProtoMajor: 1, ProtoMinor: 1, Header: h, ContentLength: int64(length)}
}

// sizedBody is a body with a Content-Length.
type sizedBody io.LimitedReader

// Read implements io.Reader. The last bytes come with io.EOF, which frees the connection.
func (b *sizedBody) Read(p []byte) (int, error) {
	n, err := (*io.LimitedReader)(b).Read(p)
	switch {
	case b.N == 0:
		return n, io.EOF
	case errors.Is(err, io.EOF):
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}

// Close implements io.Closer.
func (*sizedBody) Close() error { return nil }
