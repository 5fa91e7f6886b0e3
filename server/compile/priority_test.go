package compile

import (
	"math"
	"testing"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestOrder_AWidenedClosedRoutePrecedesWidePriorities(t *testing.T) {
	order := func(l level.Level, r *musterv1.Route) string {
		p, priority := coveringPattern(l, nil, r, r.GetUris()[0])
		return orderOf(p, priority, 0, r.GetId())
	}
	open := &musterv1.Route{Id: "a", Uris: []string{"/a/*"}}
	for name, shut := range map[string]*musterv1.Route{
		"by a client":     closed.Route(&musterv1.Route{Id: "z", Uris: []string{"/a/{id}"}}, nil, "why")[0],
		"by the compiler": {Id: "z", Uris: []string{"/a/{id}"}},
	} {
		resource.SetRoutePriority(open, math.MaxInt64-1)
		if order(level.Fifth, shut) > order(level.Fifth, open) {
			t.Errorf("closed %s, it comes after a wide priority", name)
		}
		resource.SetRoutePriority(open, math.MaxInt32)
		if order(level.Fourth, shut) < order(level.Fourth, open) {
			t.Errorf("closed %s, it has a new place at a released level", name)
		}
	}
}
