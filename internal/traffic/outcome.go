package traffic

import (
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"
)

// Outcome is how a request ended.
type Outcome struct {
	// Status is 0 if the client left before a response, as it does when an upstream hangs.
	Status int
	// GRPCStatus is the grpc-status of the headers or trailers; empty without one.
	GRPCStatus string
	// Truncated is set if the upstream failed or timed out after the response had begun.
	Truncated bool
}

// class reports whether the request counts as an error or as denied. A failed gRPC call has the HTTP status 200,
// also when the data plane refuses it.
func (o Outcome) class() (failed, denied bool) {
	switch {
	case o.Status == http.StatusSwitchingProtocols: // how the connection ends later says nothing
		return false, false
	case o.Status == 0, o.Status >= http.StatusInternalServerError, o.Truncated:
		return true, false
	case o.Status == http.StatusUnauthorized, o.Status == http.StatusForbidden, o.Status == http.StatusNotFound:
		return false, true
	case o.GRPCStatus == "":
		return false, false
	}
	code, _ := strconv.ParseUint(o.GRPCStatus, 10, 32) // 0 if it is not a number
	switch codes.Code(code) {
	case codes.Unknown, codes.DeadlineExceeded, codes.Internal, codes.Unavailable, codes.DataLoss:
		return true, false
	case codes.Unauthenticated, codes.PermissionDenied, codes.NotFound, codes.Unimplemented: // the last is a data plane's 404
		return false, true
	default:
		return false, false
	}
}
