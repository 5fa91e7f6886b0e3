package admin

import (
	"context"

	"github.com/musterhq/muster/server/auth"
)

// editsAllGroups reports whether the caller is an editor of all groups. A server without authentication has no other callers.
func editsAllGroups(ctx context.Context) bool {
	caller, known := auth.FromContext(ctx)
	return !known || caller.EditsAllGroups()
}

func (s *Service) checkOwners(context.Context, *evaluation) error { return nil }
