package gateway

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"time"
)

// past is a deadline that ends pending reads and writes.
var past = time.Unix(1, 0)

// Limits on the rest of a request's body after the response. A client that stays within
// them keeps its connection.
const (
	finishTimeout = time.Second
	finishBytes   = 256 << 10
)

// cutBody ends all reading of the request's body. An HTTP/1.1 connection takes no other
// request afterwards.
func (x *exchange) cutBody() {
	x.cut.Store(true)
	_ = http.NewResponseController(x.raw).SetReadDeadline(past) // net/http has it for both protocols
}

// abort ends the exchange so that the client sees that the response is incomplete.
func (x *exchange) abort() {
	x.cutBody()                 // net/http would read on
	panic(http.ErrAbortHandler) // vet:allow net/http's way to cut an exchange off
}

// finishBody reads the rest of an HTTP/1.1 request's body after the response, or closes
// the connection. Late bytes must not be taken for another request, and a client that
// sends nothing must not hold the connection.
func (x *exchange) finishBody() {
	if x.in.ProtoMajor != 1 || x.in.ContentLength == 0 || x.upgraded {
		return
	}
	if x.buffered {
		if !x.body.complete() {
			x.body.stop(func() {})
			_, _ = io.Copy(io.Discard, x.in.Body) // mirrors get what is read
		}
		return
	}
	if !x.cut.Load() {
		if x.body != nil && x.body.complete() || x.readRest() {
			return
		}
		x.cutBody()
	}
	x.closeConnection()
}

// readRest flushes the response, reads the rest of the body and reports whether it came
// within the limits.
func (x *exchange) readRest() bool {
	rc := http.NewResponseController(x.w)
	if err := rc.Flush(); err != nil || x.expects || x.restTooLong() {
		return false // the client is gone, or will not send the body in time
	}
	if err := rc.SetReadDeadline(time.Now().Add(x.gw.finishTimeout)); err != nil {
		return false
	}
	x.body.stop(func() {}) // the deadline ends a pending read
	if x.body == nil || !x.body.complete() {
		if _, err := io.CopyN(io.Discard, x.in.Body, finishBytes); !errors.Is(err, io.EOF) {
			return false
		}
	}
	return rc.SetReadDeadline(time.Time{}) == nil
}

// restTooLong reports whether the declared rest of the body is more than finishBody reads.
func (x *exchange) restTooLong() bool {
	return !x.buffered && x.in.ContentLength-x.body.received() > finishBytes
}

// closeConnection makes net/http close the connection after the response, by way of
// lingeringConn. Exceeding a MaxBytesReader is the only way to ask for that after
// the headers are sent.
func (x *exchange) closeConnection() {
	over := http.MaxBytesReader(x.raw, io.NopCloser(strings.NewReader("x")), 0)
	_, _ = io.Copy(io.Discard, over) // fails, which closes the connection
}
