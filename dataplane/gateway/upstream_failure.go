package gateway

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/wire"
)

// Why a try failed. The texts are Envoy's.
var (
	errConnect  = errors.New("remote connection failure")
	errTimeout  = errors.New("connection timeout")
	errReset    = errors.New("connection termination")
	errRefused  = errors.New("remote refused stream reset")
	errProtocol = errors.New("protocol error")
	errPerTry   = errors.New("per try timeout")
	errClient   = errors.New("the client is gone")
	errOverall  = errors.New("request timeout")
	errIdle     = errors.New("stream timeout")
	errBody     = errors.New("the request's body is malformed")
)

// protocolErrors are parts of the errors for invalid responses, which have no types in net/http.
var protocolErrors = []string{"malformed", "PROTOCOL_ERROR", "response headers exceeded", "Content-Length", "transfer encoding", "bad trailer key"}

// unsendableErrors are the same for invalid requests.
var unsendableErrors = []string{"net/http: invalid header", "invalid Host header", "can't write control character", "invalid request :path"}

// classify returns why a try failed.
func (x *exchange) classify(ctx context.Context, err error) error {
	switch {
	case x.ctx.Err() != nil:
		return x.cancelCause()
	case x.body.fault() != nil:
		return errBody
	case errors.Is(context.Cause(ctx), errPerTry):
		return errPerTry
	case ctx.Err() != nil:
		return errReset
	}
	var de *dialError
	if errors.As(err, &de) {
		if errors.Is(de.err, errOverloaded) {
			return errOverloaded
		}
		if de.timeout {
			return errTimeout
		}
		return errConnect
	}
	text := err.Error()
	has := func(part string) bool { return strings.Contains(text, part) }
	switch {
	case errors.Is(err, errRefused), has("REFUSED_STREAM"):
		return errRefused
	case errors.Is(err, errProtocol), slices.ContainsFunc(protocolErrors, has):
		return errProtocol
	case errors.Is(err, http1.ErrUnsendable), slices.ContainsFunc(unsendableErrors, has):
		return errBody
	}
	return errReset
}

// maxCause limits the cause in a log line, in bytes. It can quote the names of a node's certificate.
const maxCause = 300

// causeOf returns the text of an error of connecting, or of a TLS alert, which in TLS 1.3 can follow the handshake.
// It is empty for other errors, which can quote a request or a response.
func causeOf(err error) string {
	var text string
	if de, ok := errors.AsType[*dialError](err); ok && !errors.Is(de.err, errOverloaded) {
		text = de.Error()
	} else if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		text = alert.Error()
	}
	return text[:min(len(text), maxCause)]
}

// cancelCause returns why the exchange's context has ended.
func (x *exchange) cancelCause() error {
	switch cause := context.Cause(x.ctx); {
	case errors.Is(cause, errIdle), errors.Is(cause, errOverall):
		return cause
	}
	return errClient
}

// answerFailure answers a request for which no upstream gave a response.
func (x *exchange) answerFailure(failure error, cause string, retried int) {
	x.fail(failure, cause, retried)
	if x.ctx.Err() != nil && !x.body.complete() {
		x.cutBody() // a request that has timed out does not keep its connection
	}
	switch {
	case errors.Is(failure, errClient):
		x.abort()
	case errors.Is(failure, errBody) && errors.As(x.body.fault(), new(*http.MaxBytesError)):
		x.answer(&reply{status: http.StatusRequestEntityTooLarge, body: "Payload Too Large", reason: wire.PluginAnswered})
	case errors.Is(failure, errBody):
		x.answer(badRequest)
	case errors.Is(failure, errOverall), errors.Is(failure, errPerTry):
		x.answer(&reply{status: http.StatusGatewayTimeout, body: "upstream request timeout"})
	case errors.Is(failure, errIdle):
		status := http.StatusGatewayTimeout
		if x.body.awaited() {
			status = http.StatusRequestTimeout
		}
		x.answer(&reply{status: status, body: "stream timeout"})
	case errors.Is(failure, errProtocol):
		x.answer(&reply{status: http.StatusBadGateway, body: resetText(failure.Error(), retried)})
	default:
		x.answer(&reply{status: http.StatusServiceUnavailable, body: resetText(failure.Error(), retried)})
	}
}

// resetText returns Envoy's text for an upstream that gave no response.
func resetText(reason string, retried int) string {
	const begin = "upstream connect error or disconnect/reset before headers. "
	if retried > 0 {
		return begin + "retried and the latest reset reason: " + reason
	}
	return begin + "reset reason: " + reason
}
