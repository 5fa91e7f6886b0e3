package http1

import (
	"bytes"
	"errors"
	"strconv"
	"sync/atomic"
)

// FramedConn is an HTTP/1 connection as http.Server reads it. It follows the requests' boundaries to
// apply the rules of RFC 9112 that a handler cannot, because net/http has removed the evidence:
//
//   - Transfer-Encoding with Content-Length, or in HTTP/1.0, is refused (6.1), as are folded lines (5.2).
//   - Trailers must end in CRLF (7.1). net/http accepts a bare LF or not, depending on the bytes that follow.
//   - Empty lines before a request are ignored (2.2).
//   - Pragma does not imply a Cache-Control.
//
// Everything else passes unchanged, and net/http still validates it.
type FramedConn struct {
	*BufferedConn
	raw atomic.Bool // the connection no longer carries HTTP/1

	expect lineKind
	line   []byte // what has been read of the current line
	head   requestHead
	left   uint64 // bytes of a body or chunk before the next line
	added  string // to be read before the client's next bytes
}

type lineKind int

const (
	requestLine lineKind = iota
	headerLine
	chunkLine
	trailerLine
	noLine // after a malformed chunk or trailer
)

// requestHead is what a request's lines have said so far.
type requestHead struct {
	http11, preface      bool
	sized, chunked       bool
	length               uint64
	pragma, cacheControl bool
	faulty               bool
}

// HTTP2Preface is the first line of an HTTP/2 connection.
const HTTP2Preface = "PRI * HTTP/2.0"

var errChunks = errors.New("malformed chunked body")

// Read implements net.Conn. After an error, such as a deadline, it continues where it was.
func (c *FramedConn) Read(p []byte) (int, error) {
	for {
		switch {
		case c.added != "":
			n := copy(p, c.added)
			c.added = c.added[n:]
			return n, nil
		case c.raw.Load():
			return c.In.Read(p)
		case c.left > 0:
			n, err := c.In.Read(p[:min(uint64(len(p)), c.left)])
			c.left -= uint64(n)
			return n, err
		case c.expect == noLine:
			return 0, errChunks
		}
		switch empty, err := c.skipEmptyLine(); {
		case err != nil:
			return 0, err
		case !empty:
			return c.readLine(p), nil
		case c.expect == headerLine:
			c.added = c.endHead() + "\r\n"
		}
	}
}

// SwitchProtocols passes all further bytes unchanged.
func (c *FramedConn) SwitchProtocols() { c.raw.Store(true) }

// skipEmptyLine waits for input, and discards it if it is an empty line before or after a head.
func (c *FramedConn) skipEmptyLine() (bool, error) {
	next, err := c.In.Peek(1)
	if err != nil || len(c.line) > 0 || c.expect > headerLine {
		return false, err
	}
	if next[0] == '\r' {
		if next, err = c.In.Peek(2); err != nil {
			return false, err
		}
	}
	if next[len(next)-1] != '\n' {
		return false, nil
	}
	_, err = c.In.Discard(len(next))
	return true, err
}

// readLine reads buffered bytes, at most to the end of a line.
func (c *FramedConn) readLine(p []byte) int {
	held, _ := c.In.Peek(min(len(p), c.In.Buffered())) // cannot fail
	end := bytes.IndexByte(held, '\n')
	if end >= 0 {
		held = held[:end+1]
	}
	n, _ := c.In.Read(p[:len(held)])  // nor can this
	c.line = append(c.line, p[:n]...) // net/http limits the length of lines
	if end >= 0 {
		line, crlf := bytes.CutSuffix(c.line[:len(c.line)-1], []byte("\r"))
		if !crlf && c.expect == trailerLine {
			c.expect = noLine
		}
		c.endLine(line)
		c.line = c.line[:0]
	}
	return n
}

func (c *FramedConn) endLine(line []byte) {
	switch c.expect {
	case requestLine:
		c.head = requestHead{http11: bytes.HasSuffix(line, []byte(" HTTP/1.1")), preface: string(line) == HTTP2Preface}
		c.expect = headerLine
	case headerLine:
		c.head.add(line)
	case chunkLine:
		size, _, _ := bytes.Cut(line, []byte(";"))
		switch n, err := strconv.ParseUint(string(bytes.TrimRight(size, " \t")), 16, 63); {
		case err != nil:
			c.expect = noLine
		case n == 0:
			c.expect = trailerLine
		default:
			c.left = n + uint64(len("\r\n"))
		}
	case trailerLine:
		if len(line) == 0 {
			c.expect = requestLine
		}
	}
}

func (h *requestHead) add(line []byte) {
	h.preface = false
	name, value, _ := bytes.Cut(line, []byte(":"))
	is := func(known string) bool { return len(name) == len(known) && bytes.EqualFold(name, []byte(known)) }
	switch {
	case bytes.HasPrefix(line, []byte(" ")), bytes.HasPrefix(line, []byte("\t")):
		h.faulty = true
	case is("content-length"):
		var err error
		h.length, err = strconv.ParseUint(string(bytes.Trim(value, " \t")), 10, 63)
		h.sized, h.faulty = true, h.faulty || err != nil
	case is("transfer-encoding"):
		h.chunked = true // net/http refuses other codings
	case is("pragma"):
		h.pragma = true
	case is("cache-control"):
		h.cacheControl = true
	}
}

// endHead prepares for the body, and returns the lines to add to the head.
func (c *FramedConn) endHead() string {
	h := c.head
	c.expect, c.left = requestLine, h.length
	switch {
	case h.faulty, h.chunked && (h.sized || !h.http11):
		return "malformed\r\n" // net/http responds with 400 and closes the connection
	case h.preface:
		c.SwitchProtocols()
	case h.chunked:
		c.expect = chunkLine
	}
	if h.pragma && !h.cacheControl {
		return "Cache-Control:\r\n" // the gateway removes an empty one
	}
	return ""
}

// ImpliesCacheControl reports whether net/http may derive a Cache-Control from the Pragma of a response
// that begins with these bytes. It is false unless they hold the whole head.
func ImpliesCacheControl(start []byte) bool {
	head, _, whole := bytes.Cut(start, []byte("\r\n\r\n"))
	return whole && bytes.Contains(head, []byte("no-cache")) && !bytes.HasPrefix(head, []byte("HTTP/1.1 1")) &&
		!bytes.Contains(bytes.ToLower(head), []byte("\ncache-control"))
}

// ErrOldChunks is the error of a response whose framing RFC 9112 (6.1) calls faulty.
var ErrOldChunks = errors.New("malformed response: HTTP/1.0 with Transfer-Encoding")

// HasOldChunks reports whether a response that begins with these bytes is ErrOldChunks (RFC 9112, 6.1).
// net/http would ignore the header.
func HasOldChunks(start []byte) bool {
	if !bytes.HasPrefix(start, []byte("HTTP/1.0 ")) {
		return false
	}
	head, _, _ := bytes.Cut(start, []byte("\r\n\r\n"))
	head, _, _ = bytes.Cut(head, []byte("\n\n"))
	return bytes.Contains(bytes.ToLower(head), []byte("\ntransfer-encoding:"))
}
