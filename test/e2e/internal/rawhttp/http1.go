package rawhttp

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"strconv"
	"strings"
)

// http1Stream is an HTTP/1.1 connection.
type http1Stream struct {
	conn net.Conn
	tcp  *net.TCPConn
	in   *bufio.Reader

	version     string // of requests
	method      string // of the request that was written
	writeChunks bool

	body       io.Reader
	left       *io.LimitedReader // body, if it has a length
	readChunks bool
	complete   bool // the body was read to its end
}

func newHTTP1(conn net.Conn, tcp *net.TCPConn, p Protocol) *http1Stream {
	s := &http1Stream{conn: conn, tcp: tcp, in: bufio.NewReader(conn), version: "1.1"}
	if p.HTTP10 {
		s.version = "1.0"
	}
	return s
}

func (s *http1Stream) Conn() *net.TCPConn { return s.tcp }
func (s *http1Stream) Stop()              { _ = s.tcp.Close() }

func (s *http1Stream) WriteHead(h Head) error {
	var b strings.Builder
	s.method = h.Method
	if h.Method != "" {
		fmt.Fprintf(&b, "%s %s HTTP/%s\r\n", h.Method, h.Target, s.version)
	} else {
		fmt.Fprintf(&b, "HTTP/1.1 %d %s\r\n", h.Status, cmp.Or(http.StatusText(h.Status), "Other"))
	}
	for _, f := range h.Fields {
		fmt.Fprintf(&b, "%s: %s\r\n", f.Name, f.Value)
	}
	_, sized := h.Get("Content-Length")
	if s.writeChunks = !sized && !h.Last; s.writeChunks {
		b.WriteString("Transfer-Encoding: chunked\r\n")
	}
	_, err := io.WriteString(s.conn, b.String()+"\r\n")
	return err
}

func (s *http1Stream) Write(p []byte) (int, error) {
	if s.writeChunks {
		return httputil.NewChunkedWriter(s.conn).Write(p)
	}
	return s.conn.Write(p)
}

func (s *http1Stream) End() (err error) {
	if s.writeChunks {
		_, err = io.WriteString(s.conn, "0\r\n\r\n")
	}
	return err
}

// readLines reads up to an empty line.
func (s *http1Stream) readLines() (lines []string, err error) {
	for {
		line, err := s.in.ReadString('\n')
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if line = strings.TrimSuffix(line, "\r\n"); err != nil || line == "" {
			return lines, err
		}
		lines = append(lines, line)
	}
}

func (s *http1Stream) ReadHead() (h Head, err error) {
	lines, err := s.readLines()
	if err != nil {
		return h, err
	}
	first := strings.Fields(strings.Join(lines[:min(1, len(lines))], ""))
	switch {
	case len(first) < 2:
		return h, fmt.Errorf("the head %q is malformed", lines)
	case strings.HasPrefix(first[0], "HTTP/"):
		if h.Status, err = strconv.Atoi(first[1]); err != nil {
			return h, err
		}
	default:
		h.Method, h.Target = first[0], first[1]
	}
	for _, line := range lines[1:] {
		name, value, _ := strings.Cut(line, ":")
		h.Fields = append(h.Fields, Field{name, strings.TrimSpace(value)})
	}
	return h, s.beginBody(&h)
}

// beginBody applies the rules of RFC 9112, 6.3.
func (s *http1Stream) beginBody(h *Head) (err error) {
	length, sized := h.Get("Content-Length")
	_, chunked := h.Get("Transfer-Encoding")
	s.left, s.readChunks = &io.LimitedReader{R: s.in}, false
	s.body = s.left
	switch {
	case s.method == http.MethodHead, h.Status/100 == 1, h.Status == http.StatusNoContent, h.Status == http.StatusNotModified:
	case chunked:
		s.body, s.readChunks = httputil.NewChunkedReader(s.in), true
	case sized:
		s.left.N, err = strconv.ParseInt(length, 10, 64)
	case h.Status != 0:
		s.body = s.in
	}
	h.Last = s.body == s.left && s.left.N == 0
	s.complete = h.Last
	return err
}

func (s *http1Stream) Read(p []byte) (int, error) {
	if s.complete {
		return 0, io.EOF
	}
	n, err := s.body.Read(p)
	switch {
	case !errors.Is(err, io.EOF):
		return n, err
	case s.left.N > 0:
		return n, io.ErrUnexpectedEOF
	case s.readChunks:
		if _, err := s.readLines(); err != nil { // the trailers
			return n, err
		}
	}
	s.complete = true
	return n, io.EOF
}
