package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/fleet"
)

const namedObjects = `upstreams: [{name: pool, nodes: {"10.0.0.1:80": 1}}],
services: [{name: shop, upstream_id: 51a4b13bc79072fe3da6e4a7ccc98d7556ecd171, routes: [{name: orders, uri: /orders}]}]`

func withNames(t *testing.T) (h *harness, shop resource.Key) {
	t.Helper()
	h = newHarness(t)
	h.group("g")
	h.commit(changesOf(t, namedObjects)...)
	return h, resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: resource.GeneratedID("shop")}
}

func titlesOf(changes []*musterv1.ResourceChange) string {
	titles := make([]string, len(changes))
	for i, c := range changes {
		titles[i] = display.Title(c.GetKey())
	}
	return strings.Join(titles, " ")
}

func TestCommit_ReturnsNamesAndLogsNone(t *testing.T) {
	h, shop := withNames(t)
	_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{del(musterv1.Kind_KIND_UPSTREAM, resource.GeneratedID("pool"))}})
	wantText(t, err, "service/shop.upstream_id: upstream/pool would be deleted")
	if v := violationsIn(err)[shop.String()+".upstream_id"]; !strings.HasPrefix(v.GetDescription(), "upstream/pool ") {
		t.Errorf("the violations are %v", violationsIn(err))
	}

	deletion := del(shop.Kind, shop.ID)
	deletion.GetDelete().DisplayName = "from an earlier response"
	req := &musterv1.CommitRequest{Group: "g", RequestId: "once", Changes: []*musterv1.Change{deletion}}
	tx, err := h.svc.commitOf(t.Context(), proto.CloneOf(req))
	if err != nil {
		t.Fatal(err)
	}
	if e, err := h.svc.evaluate(t.Context(), tx, h.current(), nil); err != nil || strings.Contains(fmt.Sprint(e.command, tx.forward), "earlier response") {
		t.Errorf("the command is %v, %v", e, err)
	}
	for _, attempt := range []string{"first", "repeated"} {
		if resp, err := h.admin.Commit(h.as(editorKey), req); err != nil || titlesOf(resp.GetChanges()) != "service/shop route/orders" {
			t.Errorf("the %s answer is %v, %v", attempt, resp, err)
		}
	}
	back, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1})
	if err != nil || titlesOf(back.GetChanges()) != "service/shop route/orders" {
		t.Errorf("the rollback is %v, %v", back, err)
	}
}

// The leader may be older, and the follower may not have applied the commit yet.
func TestCommit_AFollowerNamesTheLeadersAnswer(t *testing.T) {
	h, shop := withNames(t)
	added := changesOf(t, "upstreams: [{name: added, nodes: []}]")[0]
	answer := &musterv1.CommitResponse{Revision: 2, Changes: []*musterv1.ResourceChange{{Key: resource.KeyOf(added.GetPut()).Proto()}, {Key: shop.Proto()}}}
	h.store.follower = true
	h.toLeader = func(context.Context, *musterv1.WriteRequest) (*musterv1.WriteResponse, error) {
		return &musterv1.WriteResponse{Outcome: &musterv1.WriteResponse_Commit{Commit: answer}}, nil
	}
	if got := titlesOf(h.commit(added, del(shop.Kind, shop.ID)).GetChanges()); got != "upstream/added service/shop" {
		t.Errorf("the answer has %s", got)
	}
	if strings.Contains(titlesOf(answer.GetChanges()), "shop") {
		t.Error("the shared answer was modified")
	}
}

func TestListRevisions_FindsAnObjectByKeyAndByName(t *testing.T) {
	h, shop := withNames(t)
	h.commit(put(serviceOf("other", "a.example.com")))
	h.commit(del(shop.Kind, shop.ID))
	for want, req := range map[string]*musterv1.ListRevisionsRequest{
		"r3 service/shop +1, r1 service/shop +2, ": {Object: shop.Proto()},
		"r3 service/shop +1, next 1":               {Object: shop.Proto(), Limit: 1},
		"r1 service/shop +2, ":                     {Object: shop.Proto(), Limit: 1, PageToken: "1"},
		"r3  +2, r1  +3, ":                         {Object: shop.Proto(), MaxChanges: new(uint32)},
		"":                                         {Object: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: shop.ID}},
		"r1 service/shop route/orders upstream/pool +0, ":                    {Search: "UPSTREAM/POOL"},
		"r3 service/shop route/orders +0, r1 service/shop route/orders +1, ": {Search: shop.ID, MaxChanges: new(uint32(2))},
	} {
		req.Group = "g"
		resp, err := h.admin.ListRevisions(h.as(viewerKey), req)
		got := ""
		for _, r := range resp.GetRevisions() {
			got += fmt.Sprintf("r%d %s +%d, ", r.GetRevision(), titlesOf(r.GetChanges()), resp.GetOmittedChanges()[r.GetRevision()])
		}
		if token := resp.GetNextPageToken(); token != "" {
			got += "next " + token
		}
		if err != nil || got != want {
			t.Errorf("%v: got %q, %v; want %q", req, got, err, want)
		}
	}
	_, err := h.admin.ListRevisions(h.as(viewerKey), &musterv1.ListRevisionsRequest{Group: "g", Object: &musterv1.ResourceKey{Id: shop.ID}})
	wantCode(t, err, codes.InvalidArgument, ReasonInvalid)
}

// refusingFleet has one data plane, with a refusal that all calls share.
type refusingFleet struct {
	*fleet.Registry
	refusal *musterv1.Refusal
}

func (f refusingFleet) List(group string, _ fleet.ListOptions) []*musterv1.DataPlane {
	return []*musterv1.DataPlane{{Id: "dp", Group: group, Refusals: []*musterv1.Refusal{f.refusal}, Warnings: []string{f.refusal.GetDetail()}}}
}

func TestListDataPlanes_NamesAndFindsRefusedObjects(t *testing.T) {
	h, shop := withNames(t)
	shared := &musterv1.Refusal{ResourceName: shop.String(), Detail: "cluster " + shop.String() + ": no", Objects: []*musterv1.ResourceKey{shop.Proto()}}
	shared.Objects[0].DisplayName = "as a relay calls it"
	before := proto.CloneOf(shared)
	h.svc.cfg.Fleet = refusingFleet{h.fleet, shared}
	want := &musterv1.Refusal{
		ResourceName: shop.String(), ResourceDisplayName: "service/shop", Detail: "cluster service/shop: no",
		Objects: []*musterv1.ResourceKey{{Kind: shop.Kind, Id: shop.ID, DisplayName: "shop"}},
	}
	resp, err := h.dps.ListDataPlanes(h.as(viewerKey), &musterv1.ListDataPlanesRequest{Group: "g", Search: "service/shop"})
	if err != nil || len(resp.GetDataPlanes()) != 1 {
		t.Fatalf("got %v, %v", resp, err)
	}
	if dp := resp.GetDataPlanes()[0]; !proto.Equal(dp.GetRefusals()[0], want) || dp.GetWarnings()[0] != want.GetDetail() {
		t.Errorf("got %v", dp)
	}
	summary := &musterv1.GroupSummary{Refusals: []*musterv1.RefusalCount{{Refusal: shared}}}
	nameSummary(h.current(), summary)
	if !proto.Equal(summary.GetRefusals()[0].GetRefusal(), want) {
		t.Errorf("the summary is %v", summary)
	}
	if !proto.Equal(shared, before) {
		t.Errorf("the fleet's refusal became %v", shared)
	}
}

func TestNameRecords_NamesThoseOfOlderVersions(t *testing.T) {
	h, shop := withNames(t)
	h.commit(del(shop.Kind, shop.ID))
	detail := "deleted " + shop.String()
	records := []*musterv1.AuditRecord{{Group: "g", Detail: detail}, {Group: "other", Detail: detail}}
	nameRecords(h.store.State(), records)
	if records[0].GetDisplayDetail() != "deleted service/shop" || records[0].GetDetail() != detail || records[1].GetDisplayDetail() != "" {
		t.Errorf("got %v", records)
	}
}
