package gateway

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"os"
	"time"

	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/extension"
)

var bufferType = filterType{
	config: (*bufferv3.Buffer)(nil), perRoute: (*bufferv3.BufferPerRoute)(nil),
	fields: `
envoy.extensions.filters.http.buffer.v3.Buffer: max_request_bytes
envoy.extensions.filters.http.buffer.v3.BufferPerRoute: buffer
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		return bodyLimit(m.(*bufferv3.Buffer).GetMaxRequestBytes().GetValue()), nil
	},
	newOverride: func(m proto.Message) (any, error) {
		return bodyLimit(m.(*bufferv3.BufferPerRoute).GetBuffer().GetMaxRequestBytes().GetValue()), nil
	},
}

// bodyLimit holds a request until its body is complete, and refuses longer bodies.
type bodyLimit int64

func (l bodyLimit) begin(override any) activeFilter {
	if own, ok := override.(bodyLimit); ok {
		return own
	}
	return l
}

func (l bodyLimit) request(x *exchange) *reply {
	tooLong := &reply{status: http.StatusRequestEntityTooLarge, body: "Payload Too Large", reason: "request_payload_too_large"}
	// Only an upstream needs the body. A redirect to HTTPS must not make the client send it in plaintext first.
	needless := x.in.ContentLength == 0 || x.buffered || x.in.ContentLength > 0 && x.route.forward == nil
	if needless && x.in.ContentLength <= int64(l) {
		return nil
	}
	switch _, err := x.holdBody(int64(l), x.room.take); {
	case errors.Is(err, extension.ErrTooLarge):
		return tooLong
	case err != nil:
		return cmp.Or(x.unheld, badRequest)
	}
	return nil
}

// holdBody reads the whole body of the request, which the upstream gets nevertheless. take charges x.room for it.
func (x *exchange) holdBody(limit int64, take func(int) bool) ([]byte, error) {
	if x.in.ContentLength > limit {
		return nil, extension.ErrTooLarge
	}
	most := limit + 1 // the last byte shows that the body goes on
	if x.in.ContentLength >= 0 {
		most = x.in.ContentLength + 1
	}
	var held []byte
	rc := http.NewResponseController(x.raw)
	for {
		var fits bool
		if held, fits = growBody(held, int(min(4<<10, most-int64(len(held)))), int(most), take); !fits {
			x.unheld = &reply{status: overloaded.status, reason: overloaded.reason, flags: overloaded.flags, closing: true}
			return nil, errOverloaded
		}
		_ = rc.SetReadDeadline(deadlineIn(x.idleTimeout())) // the fast path has none, and needs none
		n, err := x.in.Body.Read(held[len(held):cap(held)])
		switch held = held[:len(held)+n]; {
		case int64(len(held)) == most:
			return nil, extension.ErrTooLarge
		case errors.Is(err, io.EOF):
			_ = rc.SetReadDeadline(time.Time{})
			x.setBody(held)
			return held, nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			x.unheld = &reply{status: http.StatusRequestTimeout, body: errIdle.Error(), reason: "stream_idle_timeout", flags: failureFlags[errIdle]}
			fallthrough
		case err != nil:
			x.cutBody()
			return nil, err
		}
	}
}

// setBody replaces a body that has been read.
func (x *exchange) setBody(body []byte) {
	x.in.Body, x.in.ContentLength, x.buffered = &http1.BufferedBody{Unread: body}, int64(len(body)), true
}

func (bodyLimit) response(*exchange, http.Header) {}
