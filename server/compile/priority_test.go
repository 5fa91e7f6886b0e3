package compile

import (
	"math"
	"testing"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestOrder_AWidenedClosedRoutePrecedesWidePriorities(t *testing.T) {
	order := func(r *musterv1.Route) string {
		p, priority := coveringPattern(nil, r, r.GetUris()[0])
		return orderOf(p, priority, 0, r.GetId())
	}
	open := &musterv1.Route{Id: "a", Uris: []string{"/a/*"}}
	for name, shut := range map[string]*musterv1.Route{
		"by a client":     closed.Route(&musterv1.Route{Id: "z", Uris: []string{"/a/{id}"}}, nil, "why")[0],
		"by the compiler": {Id: "z", Uris: []string{"/a/{id}"}},
	} {
		resource.SetRoutePriority(open, math.MaxInt64-1)
		if order(shut) > order(open) {
			t.Errorf("closed %s, it comes after a wide priority", name)
		}
	}
}
