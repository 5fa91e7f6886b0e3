package admin

import (
	"context"
	"math"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// mayBeClamped reports whether a route, which may be nil, looks like one that has lost its wide priority.
func mayBeClamped(r *musterv1.Route) bool {
	return r.GetWidePriority() == 0 && (r.GetPriority() == math.MaxInt32 || r.GetPriority() == math.MinInt32)
}

// keepWidePriorities completes, in place, the routes of a caller that may know only the clamped field of a
// priority, and may or may not send back the wide one. If it leaves the clamped value as it is stored, the wide
// one stays; if it clears the value, both go.
//
// It must precede [resource.Normalize], which removes a wide field that only repeats the clamped one: that is
// how the console's changes replace a wide priority with its clamped value.
func (s *Service) keepWidePriorities(ctx context.Context, req *musterv1.CommitRequest) error {
	var g *state.Group
	for _, c := range req.GetChanges() {
		put := c.GetPut().GetRoute()
		clamped := !req.GetWholePriorities() && mayBeClamped(put)
		cleared := put.GetWidePriority() != 0 && put.Priority == nil
		if !clamped && !cleared {
			continue
		}
		if g == nil {
			var err error
			if g, err = s.readGroup(ctx, req.GetGroup(), false); err != nil {
				return err
			}
		}
		e, found := g.View().Get(resource.KeyOf(c.GetPut()))
		if !found {
			continue
		}
		switch stored := e.Resource.GetRoute(); {
		case clamped && put.GetPriority() == stored.GetPriority():
			put.WidePriority = stored.GetWidePriority()
		case cleared && put.GetWidePriority() == stored.GetWidePriority():
			put.WidePriority = 0
		}
	}
	return nil
}
