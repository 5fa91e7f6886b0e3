package relayapi

import (
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const groupDeleted = "GROUP_DELETED"

// NoGroup returns the NOT_FOUND for a stream. deleted says that the group is known to be deleted. Without that
// mark the error proves nothing: the control plane may have been rebuilt, or a relay may not carry the group.
func NoGroup(message string, deleted bool) error {
	st := status.New(codes.NotFound, message)
	if marked, err := st.WithDetails(&errdetails.ErrorInfo{Reason: groupDeleted}); deleted && err == nil {
		st = marked
	}
	return st.Err()
}

// Deleted reports whether an error is that of NoGroup with deleted.
func Deleted(err error) bool {
	return slices.ContainsFunc(status.Convert(err).Details(), func(detail any) bool {
		info, ok := detail.(*errdetails.ErrorInfo)
		return ok && info.GetReason() == groupDeleted
	})
}
