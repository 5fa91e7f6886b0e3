package relayapi

import (
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const neverExisted = "GROUP_NEVER_EXISTED"

// NoGroup returns the NOT_FOUND for a stream. never says that the servers know of no deletion of the group, as
// after the control plane was rebuilt.
func NoGroup(message string, never bool) error {
	st := status.New(codes.NotFound, message)
	if marked, err := st.WithDetails(&errdetails.ErrorInfo{Reason: neverExisted}); never && err == nil {
		st = marked
	}
	return st.Err()
}

// NeverExisted reports whether an error is that of NoGroup with never.
func NeverExisted(err error) bool {
	return slices.ContainsFunc(status.Convert(err).Details(), func(detail any) bool {
		info, ok := detail.(*errdetails.ErrorInfo)
		return ok && info.GetReason() == neverExisted
	})
}
