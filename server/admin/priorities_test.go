package admin

import (
	"math"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func prioritized(clamped *int32, wide int64) *musterv1.Change {
	r := routeOf("r", "s", "/")
	r.GetRoute().Priority, r.GetRoute().WidePriority = clamped, wide
	return put(r)
}

func TestCommit_KeepsAWidePriorityWhoseClampedValueIsUnchanged(t *testing.T) {
	const wide = 1<<53 + 1
	most, least := proto.Int32(math.MaxInt32), proto.Int32(math.MinInt32)
	h := newHarness(t)
	h.group("g")
	h.commit(put(serviceOf("s", "10.0.0.1")))
	for _, c := range []struct {
		name   string
		stored int64
		sent   *musterv1.Change
		want   int64
	}{
		{"both fields", wide, prioritized(most, wide), wide},
		{"only the clamped field", wide, prioritized(most, 0), wide},
		{"a negative one", -wide, prioritized(least, 0), -wide},
		{"another value", wide, prioritized(proto.Int32(5), 0), 5},
		{"another value beside the wide field", wide, prioritized(proto.Int32(5), wide), 5},
		{"the other end", wide, prioritized(least, 0), math.MinInt32},
		{"cleared", wide, prioritized(nil, 0), 0},
		{"cleared beside the wide field", wide, prioritized(nil, wide), 0},
		{"another wide value", wide, prioritized(most, wide+1), wide + 1},
		{"the clamped value in both fields", wide, prioritized(most, math.MaxInt32), math.MaxInt32},
		{"the clamped value from a file", wide, prioritized(most, 0), math.MaxInt32},
	} {
		stored := prioritized(nil, 0)
		resource.SetRoutePriority(stored.GetPut().GetRoute(), c.stored)
		h.commit(stored)
		ctx := h.as(editorKey)
		get := &musterv1.GetResourceRequest{Group: "g", Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "r"}}
		if _, err := h.admin.GetResource(ctx, get); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if _, err := h.admin.Commit(ctx, &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{c.sent}, WholePriorities: strings.HasSuffix(c.name, "from a file")}); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		got, err := h.admin.GetResource(ctx, get)
		if route := got.GetResource().GetResource().GetRoute(); err != nil || resource.RoutePriority(route) != c.want || (route.GetWidePriority() != 0 && route.GetWidePriority() != c.want) {
			t.Errorf("%s: %v, %v; want the priority %d", c.name, route, err, c.want)
		}
	}

	_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{prioritized(nil, wide)}})
	wantText(t, err, "priority", "required with wide_priority")

	h.commit(prioritized(most, wide))
	checked, err := h.svc.CheckText(t.Context(), &musterv1.CheckTextRequest{Group: "g", Text: "routes: [{id: r, uris: [/], upstream: {nodes: []}, priority: 2147483647}]"})
	if err != nil || len(checked.GetChanges()) != 1 {
		t.Fatal(checked, err)
	}
	h.commit(checked.GetChanges()...)
	g, _ := h.store.State().Group("g")
	if e, _ := g.View().Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}); resource.RoutePriority(e.Resource.GetRoute()) != math.MaxInt32 {
		t.Errorf("the console's text has become %v", e.Resource)
	}
}
