package cli

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/level"
)

// requireServer refuses a command that needs a feature which the server lacks.
func (c *client) requireServer(ctx context.Context, need level.Feature, what string) error {
	return failover.Require(ctx, c.Servers, need, what)
}

// orOlderServer replaces a server's complaint about a request if the cause is its level.
func (c *client) orOlderServer(ctx context.Context, err error, need level.Feature, what string) error {
	if status.Code(err) == codes.InvalidArgument {
		if older := c.requireServer(ctx, need, what); older != nil {
			return older
		}
	}
	return err
}

// orNewerLevel replaces a server's complaint about a requested level that this program knows and the server does not.
func (c *client) orNewerLevel(ctx context.Context, err error, requested uint32) error {
	if l := level.Level(requested); status.Code(err) == codes.InvalidArgument && l <= level.Newest {
		if older := failover.RequireLevel(ctx, c.Servers, l, "level "+l.String()); older != nil {
			return older
		}
	}
	return err
}
