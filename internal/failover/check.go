package failover

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The limits of a transaction, as in package server/admin.
const (
	maxChanges     = 400_000
	maxTransaction = 60 << 20
	// MaxRequest is how many bytes of a transaction fit into one request.
	MaxRequest = 7 << 20
)

// CheckSize refuses a transaction that is too large for the servers.
func CheckSize(changes, bytes int) error {
	if changes <= maxChanges && bytes <= maxTransaction {
		return nil
	}
	noun := "changes"
	if changes == 1 {
		noun = "change"
	}
	msg := fmt.Sprintf("%d %s with %.1f MiB: one transaction can have at most %d changes and %d MiB; nothing was sent",
		changes, noun, float64(bytes)/(1<<20), maxChanges, maxTransaction>>20)
	return &Error{Cause: TooLarge, message: msg, status: status.Error(codes.InvalidArgument, msg)}
}

// checkRelease refuses a server that is too old, because it would ignore the fields that it does not know. A server that
// has passed is not asked again. ctx has the credentials.
func (s *Server) checkRelease(ctx context.Context) error {
	if s.supported.Load() {
		return nil
	}
	info, err := musterv1.NewAdminServiceClient(s.conn).GetServerInfo(ctx, &musterv1.GetServerInfoRequest{})
	switch status.Code(err) {
	case codes.OK:
	case codes.Unauthenticated, codes.PermissionDenied: // the call itself is public, or is refused too
		return nil
	case codes.Unimplemented: // every release has the method, so this is a fake or another port
		return nil
	default:
		return err
	}
	if err := release.Check(fmt.Sprintf("server %q", info.GetServerId()), release.Number(info.GetLevel())); err != nil {
		return &Error{Cause: OldServer, message: err.Error(), status: status.Error(codes.FailedPrecondition, err.Error())}
	}
	s.supported.Store(true)
	return nil
}
