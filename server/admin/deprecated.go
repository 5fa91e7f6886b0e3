package admin

import (
	"context"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// useOldFields sets each unset field from its deprecated counterpart.
func (c *Config) useOldFields() {
	if c.Forward == nil {
		c.Forward = c.AskLeader
	}
}

// noteOperation adds a cluster operation to the call's audit record, and writes it to the deprecated
// Config.Logger.
func (s *Service) noteOperation(ctx context.Context, action string, args ...any) {
	args = append([]any{"action", action}, args...)
	auth.Note(ctx, args...)
	if s.cfg.Logger != nil {
		s.cfg.Logger.With("author", author(ctx)).InfoContext(ctx, "cluster operation", args...)
	}
}

// Write is the old name of CommitForwarded.
//
// Deprecated: use CommitForwarded.
func (s *Service) Write(ctx context.Context, req *musterv1.WriteRequest) (*musterv1.WriteResponse, error) {
	return s.CommitForwarded(ctx, req)
}
