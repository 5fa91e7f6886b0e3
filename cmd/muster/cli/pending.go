package cli

import (
	"context"

	"github.com/musterhq/muster/internal/level"
)

// These remain until doctor.go and snapshot.go stop calling them.

func (c *client) preferLedWith(ctx context.Context, _ level.Feature) { c.preferLed(ctx) }

func (*client) requireServer(context.Context, level.Feature, string) error { return nil }
