package admin

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestListResources_SelectsAndOrders(t *testing.T) {
	const byID, byCreation = musterv1.ListOrder_LIST_ORDER_ID, musterv1.ListOrder_LIST_ORDER_CREATED
	h := newHarness(t)
	h.group("g")
	named := func(name string) *musterv1.Change {
		r := routeOf(resource.GeneratedID("x"), "s", "/named")
		r.GetRoute().Name = name
		return put(r)
	}
	long, routes := strings.Repeat("long", 50), []musterv1.Kind{musterv1.Kind_KIND_ROUTE}
	h.commit(put(serviceOf("s", "a.example.com")), put(serviceOf("st", "a.example.com")), put(routeOf("z", "s", "/z")))
	h.commit(named("old"), put(routeOf("s", "st", "/s")), put(routeOf("ss", "st", "/ss")))
	list := func(req *musterv1.ListResourcesRequest) string {
		return allPages(t, func(token string) (items []string, _ string, err error) {
			req := proto.CloneOf(req)
			req.Group, req.PageToken = "g", token
			if token != "" {
				req.Offset = 0
			}
			resp, err := h.admin.ListResources(h.as(adminKey), req)
			for _, sr := range resp.GetResources() {
				items = append(items, fmt.Sprintf("%.12s", resource.KindName(resource.KeyOf(sr.GetResource()).Kind)+"/"+display.Name(sr.GetResource())))
			}
			return items, resp.GetNextPageToken(), err
		})
	}
	if got := list(&musterv1.ListResourcesRequest{Names: []string{"old"}}); got != "route/old" {
		t.Errorf("before the renaming: %s", got)
	}
	h.commit(named(long), put(routeOf("g", "s", "/g")), put(routeOf("z", "s", "/changed")))
	for req, want := range map[*musterv1.ListResourcesRequest]string{
		{Ids: []string{"z", "s", "none", "z"}, PageSize: 2}:                "service/s,route/s|route/z",
		{Ids: []string{"g"}, Names: []string{long, "g", "old"}}:            "route/longlo,route/g",
		{Names: []string{"st/ss", "s/s", "none/g"}}:                        "route/ss",
		{Names: []string{"long", "LONG", "ol"}}:                            "",
		{Names: []string{"old", "g"}, Revision: 2}:                         "route/old",
		{Ids: []string{"z", "g"}, Order: byCreation}:                       "route/z,route/g",
		{Kinds: routes, PageSize: 2}:                                       "route/longlo,route/g|route/s,route/ss|route/z",
		{Kinds: routes, Parent: "s", PageSize: 2}:                          "route/longlo,route/g|route/z",
		{Kinds: routes, Order: byID, Offset: 1, PageSize: 2}:               "route/g,route/s|route/ss,route/z",
		{Kinds: routes, Order: byCreation}:                                 "route/z,route/longlo,route/s,route/ss,route/g",
		{Kinds: routes, Order: byCreation, Offset: 1<<32 - 1, PageSize: 2}: "",
	} {
		if got := list(req); got != want {
			t.Errorf("%v: got %s, want %s", req, got, want)
		}
	}
	for _, req := range []*musterv1.ListResourcesRequest{
		{Ids: make([]string, plan.MaxSelected), Names: []string{"a"}},
		{Ids: []string{"a"}, Parent: "s"},
		{Names: []string{"a"}, Counts: true},
		{Offset: 1},
		{Health: []musterv1.Health{musterv1.Health_HEALTH_DOWN}},
		{Offset: 1, Order: byID, PageToken: "PgMDAGc"},
		{Order: byCreation + 1},
		{Order: -1},
	} {
		req.Group = "g"
		if _, err := h.admin.ListResources(h.as(adminKey), req); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%.80v: %v", req, err)
		}
	}
}
