package auth

import (
	"path"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

var errCallerChanged = status.Error(codes.Unauthenticated, "the credentials of this call have expired, were revoked or have other roles now")

// recheck fails when the credentials with which a stream began no longer give the same roles. An ID token
// lasts minutes, so its expiry ends only a watch, which has no end of its own, and not a wait or a backup.
func (c *call) recheck() error {
	was := c.record.Caller
	if c.keyErr != nil || needs[c.record.Method].scope == public ||
		(was.several != nil && !strings.HasPrefix(path.Base(c.record.Method), "Watch")) {
		return nil
	}
	now, err := c.identify(c.ctx, c.secret)
	if err != nil || !slices.EqualFunc(now.Grants(), was.Grants(), func(a, b *musterv1.Grant) bool { return proto.Equal(a, b) }) {
		return errCallerChanged
	}
	return nil
}
