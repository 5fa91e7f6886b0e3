package http1

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// MaxDirectBody is the largest request body that is read or written together with its head. The response is read only
// after such a request is written, so the socket's buffer must take the body even if the upstream reads none of it.
const MaxDirectBody = 16 << 10

// ErrUnsendable is the error of a request that is no valid HTTP after its rewrites. It is no fault of the node.
var ErrUnsendable = errors.New("the request cannot be sent")

// AppendRequest appends a request in HTTP/1.1. It reads the whole body, which must have the declared
// length. It differs from Request.Write in that it neither sorts the headers nor adds a User-Agent, and
// keeps a Content-Length of 0, which some clients sign.
func AppendRequest(b []byte, req *http.Request) ([]byte, error) {
	target, host := req.URL.RequestURI(), cmp.Or(req.Host, req.URL.Host)
	if !httpguts.ValidHostHeader(host) || strings.ContainsFunc(target, IsControl) {
		return nil, fmt.Errorf("%w: the host or the path is invalid", ErrUnsendable)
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
				return nil, fmt.Errorf("%w: header %q is invalid", ErrUnsendable, name)
			}
			if v != "" || name != "User-Agent" {
				b = AppendHeader(b, name, v)
			}
		}
	}
	if req.Body != nil || expectsBody(req.Method) || req.Header["Content-Length"] != nil {
		b = strconv.AppendInt(append(b, "\r\nContent-Length: "...), req.ContentLength, 10)
	}
	if req.Close {
		b = append(b, "\r\nConnection: close"...)
	}
	b = append(b, "\r\n\r\n"...)
	if req.Body == nil {
		return b, nil
	}
	all := bytes.NewBuffer(b)
	n, err := all.ReadFrom(req.Body)
	if err != nil {
		return nil, err
	}
	if n != req.ContentLength {
		return nil, fmt.Errorf("the body has %d bytes, not %d", n, req.ContentLength)
	}
	return all.Bytes(), nil
}

// AppendHeader ends a line and appends a header. As in net/http, line breaks become blanks.
func AppendHeader(b []byte, name, value string) []byte {
	b = append(append(append(append(b, "\r\n"...), spelling(name)...), ": "...), value...)
	for i := len(b) - len(value); i < len(b); i++ {
		if b[i] == '\r' || b[i] == '\n' {
			b[i] = ' '
		}
	}
	return b
}

// ReadResponse is http.ReadResponse, with a shortcut for a 200 with a body of a known length.
func ReadResponse(in *bufio.Reader, req *http.Request) (*http.Response, error) {
	if _, err := in.Peek(1); err != nil {
		return nil, err
	}
	first, h, size := peekUsualHead(in, 0)
	length, err := strconv.ParseUint(FirstValue(h, "Content-Length"), 10, 63)
	if first != "HTTP/1.1 200 OK" || err != nil || length == 0 || req.Method == http.MethodHead {
		return http.ReadResponse(in, req)
	}
	_, err = in.Discard(size)
	return &http.Response{
		Status: "200 OK", StatusCode: http.StatusOK, ProtoMajor: 1, ProtoMinor: 1, Header: h,
		ContentLength: int64(length), Body: &sizedBody{R: in, N: int64(length)},
	}, err
}

// addedHeaders is about how many headers the gateway adds to a request.
const addedHeaders = 10

// ReadUsualRequest reads a valid request of HTTP/1.1 that asks nothing of its connection, whose head is
// buffered, and whose body has at most MaxDirectBody bytes. For every other it returns false and leaves the
// input as it was. It calls beforeWait before it waits for a body. It sets no URL: the gateway reads RequestURI.
func ReadUsualRequest(c *BufferedConn, r *http.Request, beforeWait func()) bool {
	in := c.In
	first, h, size := peekUsualHead(in, addedHeaders)
	method, rest, _ := strings.Cut(first, " ")
	target, version, _ := strings.Cut(rest, " ")
	host := FirstValue(h, "Host")
	if version != "HTTP/1.1" || !ValidMethod(method) || method == http.MethodHead || !strings.HasPrefix(target, "/") ||
		!ValidAuthority(host) || h["Expect"] != nil {
		return false
	}
	path, _, _ := strings.Cut(target, "?")
	if _, err := url.PathUnescape(path); err != nil || strings.ContainsFunc(target, IsControl) { // as url.ParseRequestURI
		return false
	}
	var length uint64
	if declared := h["Content-Length"]; declared != nil {
		var err error
		if length, err = strconv.ParseUint(declared[0], 10, 31); err != nil || length > MaxDirectBody {
			return false
		}
	}
	if length == 0 {
		_, _ = in.Discard(size) // it is buffered
	} else {
		whole := make([]byte, size+int(length))
		if len(whole) > in.Buffered() {
			beforeWait()
		}
		if n, err := io.ReadFull(in, whole); err != nil {
			c.unread(whole[:n])
			return false
		}
		r.Body, r.ContentLength = &BufferedBody{whole[size:]}, int64(length)
	}
	delete(h, "Host")
	r.Method, r.RequestURI, r.Host, r.Header = method, target, host, h
	return true
}

// peekUsualHead returns the first line of a message, its headers with room for more, and the
// bytes that both take. It returns nothing unless they have come whole, name no header twice and
// have none that net/http acts on, but Content-Length.
func peekUsualHead(in *bufio.Reader, more int) (first string, h http.Header, size int) {
	held, _ := in.Peek(in.Buffered()) // cannot fail
	end := bytes.Index(held, []byte("\r\n\r\n"))
	if end < 0 {
		return "", nil, 0
	}
	first, rest, _ := strings.Cut(string(held[:end+2]), "\r\n")
	values := make([]string, strings.Count(rest, "\n"))
	h = make(http.Header, len(values)+more)
	for i := range values {
		var line string
		line, rest, _ = strings.Cut(rest, "\r\n")
		name, value, ok := strings.Cut(line, ":")
		name, values[i] = textproto.CanonicalMIMEHeaderKey(name), textproto.TrimString(value)
		h[name] = values[i : i+1 : i+1]
		if !ok || len(h) <= i || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) ||
			name == "Transfer-Encoding" || name == "Pragma" || (name == "Connection" && values[i] != "keep-alive") {
			return "", nil, 0
		}
	}
	return first, h, end + 4
}

// BufferedBody is the body of a request that has left its connection completely. Reading it never
// blocks, and what stays unread cannot be taken for another request.
type BufferedBody struct{ Unread []byte }

// Read implements io.Reader. The last bytes come with io.EOF, as in net/http.
func (b *BufferedBody) Read(p []byte) (int, error) {
	n := copy(p, b.Unread)
	if b.Unread = b.Unread[n:]; len(b.Unread) == 0 {
		return n, io.EOF
	}
	return n, nil
}

// Close implements io.Closer.
func (*BufferedBody) Close() error { return nil }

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
