package admin

import (
	"errors"
	"fmt"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file serves clients that read and write one object at a time.

// errPrecondition refuses a transaction because an object is not as the caller read it.
var errPrecondition = errors.New("has changed since it was read")

func checkPreconditions(g *state.Group, preconditions []*musterv1.Precondition) error {
	for i, p := range preconditions {
		key := resource.KeyFromProto(p.GetKey())
		if resource.KindName(key.Kind) == "unknown" || key.ID == "" {
			return requiredField(fmt.Sprintf("preconditions[%d].key", i))
		}
		var revision uint64
		if e, found := g.View().Get(key); found {
			revision = e.Revision
		}
		if revision != p.GetRevision() {
			return fmt.Errorf("group %q: %s %w", g.ID(), key, errPrecondition)
		}
	}
	return nil
}
