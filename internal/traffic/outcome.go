package traffic

import (
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Outcome is how a request ended.
type Outcome struct {
	// Status is 0 if the client left before a response, as it does when an upstream hangs.
	Status int
	// GRPCStatus is the grpc-status of the headers or trailers; empty without one.
	GRPCStatus string
	// Truncated is set if the upstream failed or timed out after the response had begun.
	Truncated bool
	// Responder is who chose the status, if that is known. Only watches use it.
	Responder musterv1.Responder
}

// cause describes an outcome that is an error or a 4xx.
func (o Outcome) cause() counts.Cause {
	c := counts.Cause{Status: uint32(o.Status), Responder: o.Responder}
	code, _ := strconv.ParseUint(o.GRPCStatus, 10, 32) // 0 if it is not a number
	switch {
	case o.Status == 0:
		return counts.Cause{}
	case o.Status >= http.StatusInternalServerError:
	case o.Status == http.StatusOK && code != 0:
		c.GRPCStatus = uint32(code)
	case o.Truncated && o.Status != http.StatusRequestTimeout: // Envoy's own 408 has the flag of an idle timeout
		c.Truncated, c.Responder = true, musterv1.Responder_RESPONDER_APPLICATION // Envoy's details then name the reset
	}
	return c
}

// class is what happened to a request. Every outcome has exactly one.
type class int

const (
	succeeded class = iota
	failed
	denied
	refused
	redirected
)

// class classifies the outcome. A failed gRPC call has the HTTP status 200, also when the data plane refuses it.
func (o Outcome) class() class {
	switch {
	case o.Status == http.StatusSwitchingProtocols: // how the connection ends later says nothing
		return succeeded
	case o.Status == 0, o.Status >= http.StatusInternalServerError, o.Truncated:
		return failed
	case o.Status == http.StatusUnauthorized, o.Status == http.StatusForbidden, o.Status == http.StatusNotFound:
		return denied
	case o.Status >= http.StatusBadRequest:
		return refused
	case o.Status >= http.StatusMultipleChoices && o.Status != http.StatusNotModified:
		return redirected
	}
	code, _ := strconv.ParseUint(o.GRPCStatus, 10, 32) // 0 if it is not a number
	switch codes.Code(code) {
	case codes.OK:
		return succeeded
	case codes.Unknown, codes.DeadlineExceeded, codes.Internal, codes.Unavailable, codes.DataLoss:
		return failed
	case codes.Unauthenticated, codes.PermissionDenied, codes.NotFound, codes.Unimplemented: // the last is a data plane's 404
		return denied
	default:
		return refused
	}
}
