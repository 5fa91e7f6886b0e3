package gateway

import (
	"bufio"
	"net"
	"net/http"
	"net/http/httputil"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// fastResponse is the http.ResponseWriter of the fast path. It alone decides how the body is
// framed, whatever headers plugins have set.
type fastResponse struct {
	conn   net.Conn
	out    *bufio.Writer // keeps its first error for Flush
	header http.Header

	begun   bool
	chunked bool
	left    uint64      // of a body that is not chunked
	last    atomic.Bool // the connection takes no other request
}

// Header implements http.ResponseWriter.
func (w *fastResponse) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter.
func (w *fastResponse) WriteHeader(status int) {
	if w.begun {
		return
	}
	w.begun = true
	b := strconv.AppendInt(append(w.out.AvailableBuffer(), "HTTP/1.1 "...), int64(status), 10)
	b = append(append(b, ' '), http.StatusText(status)...)
	length, dated, last := "", false, status < http.StatusOK
	for name, values := range w.header {
		for _, v := range values {
			switch {
			case name == "Content-Length":
				length = v
			case name == "Connection":
				last = last || hasToken(values, "close")
			case name != "Transfer-Encoding" && httpguts.ValidHeaderFieldName(name):
				b, dated = http1.AppendHeader(b, name, v), dated || name == "Date"
			}
		}
	}
	switch n, err := strconv.ParseUint(length, 10, 63); {
	case status < http.StatusOK, status == http.StatusNoContent, status == http.StatusNotModified:
	case err == nil:
		b, w.left = http1.AppendHeader(b, "Content-Length", length), n
	default:
		b, w.chunked = http1.AppendHeader(b, "Transfer-Encoding", "chunked"), true
	}
	if !dated {
		b = time.Now().UTC().AppendFormat(append(b, "\r\nDate: "...), http.TimeFormat)
	}
	if last {
		w.last.Store(true)
		b = http1.AppendHeader(b, "Connection", "close")
	}
	_, _ = w.out.Write(append(b, "\r\n\r\n"...))
}

// Write implements http.ResponseWriter.
func (w *fastResponse) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	switch {
	case w.chunked:
		return httputil.NewChunkedWriter(w.out).Write(b)
	case uint64(len(b)) > w.left:
		return 0, http.ErrContentLength
	}
	w.left -= uint64(len(b))
	return w.out.Write(b)
}

// FlushError is for http.ResponseController.
func (w *fastResponse) FlushError() error {
	w.WriteHeader(http.StatusOK)
	return w.out.Flush()
}

// SetWriteDeadline is for http.ResponseController. The gateway sets one only to end a response.
func (w *fastResponse) SetWriteDeadline(t time.Time) error {
	w.last.Store(true)
	return w.conn.SetWriteDeadline(t)
}

// finish ends the response, and reports whether the connection can take another request.
func (w *fastResponse) finish() bool {
	w.WriteHeader(http.StatusOK)
	if w.chunked {
		_, _ = w.out.WriteString("0\r\n\r\n")
	}
	return w.out.Flush() == nil && w.left == 0 && !w.last.Load()
}
