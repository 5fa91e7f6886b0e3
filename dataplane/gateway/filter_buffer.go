package gateway

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"time"

	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	"google.golang.org/protobuf/proto"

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

// bodyLimit refuses requests with longer bodies. It holds only those that do not tell their
// length.
type bodyLimit int64

func (l bodyLimit) begin(override any) activeFilter {
	if own, ok := override.(bodyLimit); ok {
		return own
	}
	return l
}

func (l bodyLimit) request(x *exchange) *reply {
	tooLong := &reply{status: http.StatusRequestEntityTooLarge, body: "Payload Too Large", reason: "request_payload_too_large"}
	if x.in.ContentLength >= 0 {
		if x.in.ContentLength > int64(l) {
			return tooLong
		}
		return nil
	}
	switch _, err := x.holdBody(int64(l)); {
	case errors.Is(err, extension.ErrTooLarge):
		return tooLong
	case err != nil:
		return badRequest
	}
	return nil
}

// holdBody reads the whole body of the request, which the upstream gets nevertheless.
func (x *exchange) holdBody(limit int64) ([]byte, error) {
	if x.in.ContentLength > limit {
		return nil, extension.ErrTooLarge
	}
	var held bytes.Buffer
	rc := http.NewResponseController(x.w)
	for {
		if x.chain.streamIdle > 0 {
			_ = rc.SetReadDeadline(time.Now().Add(x.chain.streamIdle)) // net/http has it for both protocols
		}
		_, err := io.CopyN(&held, x.in.Body, min(heldAtOnce, limit+1-int64(held.Len())))
		switch {
		case int64(held.Len()) > limit:
			return nil, extension.ErrTooLarge
		case errors.Is(err, io.EOF):
			_ = rc.SetReadDeadline(time.Time{})
			x.setBody(held.Bytes())
			return held.Bytes(), nil
		case err != nil:
			x.cutBody()
			return nil, err
		}
	}
}

func (x *exchange) setBody(body []byte) {
	x.in.Body, x.in.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
}

// heldAtOnce is how many bytes must come within the idle timeout.
const heldAtOnce = 4 << 10

func (bodyLimit) response(*exchange, http.Header) {}
