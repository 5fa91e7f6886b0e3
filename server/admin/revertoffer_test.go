package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// ownedRoutes is routes, with an owner for each.
func ownedRoutes(name string, pairs ...string) string {
	return strings.ReplaceAll(routes(pairs...), "upstream:", fmt.Sprintf("labels: {muster/owner: %s}, upstream:", name))
}

// withCallers stores keys for group g, and returns them with that of an editor of all groups.
func (h *harness) withCallers() []string {
	editor, viewer := musterv1.Role_ROLE_EDITOR, musterv1.Role_ROLE_VIEWER
	grants := map[string]*musterv1.Grant{
		"viewer": {Role: viewer, Owners: []string{"shop"}},
		"tenant": {Role: editor},
		"shop":   {Role: editor, Owners: []string{"shop", "pay"}},
		"writer": {Role: viewer, Owners: []string{"shop"}, Rules: []*musterv1.Rule{{Verb: "write", Kind: "route"}}},
	}
	for name, grant := range grants {
		grant.Groups = []string{"g"}
		h.storeKey(name, grant)
	}
	return append(slices.Sorted(maps.Keys(grants)), editorKey)
}

func TestCheckRollbacks_OffersTheRevertsThatSucceed(t *testing.T) {
	const consumer = "consumers: [{username: c, labels: {muster/owner: shop}}]"
	shop1, shop2 := ownedRoutes("shop", "a/1"), ownedRoutes("shop", "a/2")
	for name, c := range map[string]struct {
		steps    []string
		revision uint64
		managed  bool
		// owner is what an editor of all groups names. may has those who can revert, where "all" is that editor.
		owner, may string
	}{
		"no owner":             {steps: []string{routes("a/1"), routes("a/2")}, revision: 2, may: "shop tenant writer all"},
		"a creation":           {steps: []string{shop1}, revision: 1, owner: "shop", may: "shop all"},
		"an update":            {steps: []string{shop1, shop2}, revision: 2, owner: "shop", may: "shop writer all"},
		"a deletion":           {steps: []string{shop1, "-route/a"}, revision: 2, owner: "shop", may: "shop writer all"},
		"another kind":         {steps: []string{"upstreams: [{id: u, nodes: []}]", "-upstream/u"}, revision: 2, may: "shop tenant all"},
		"a take-over":          {steps: []string{routes("a/1"), shop2}, revision: 2, owner: "shop", may: "shop writer all"},
		"a release":            {steps: []string{shop1, routes("a/2")}, revision: 2, owner: "shop", may: "shop writer all"},
		"a transfer":           {steps: []string{shop1, ownedRoutes("pay", "a/1")}, revision: 2, owner: "pay", may: "all"},
		"two owners":           {steps: []string{shop1, "-route/a " + ownedRoutes("pay", "b/1")}, revision: 2},
		"an owned consumer":    {steps: []string{routes("a/1"), consumer + ", " + routes("a/2")}, revision: 2, may: "shop tenant writer all"},
		"a finished rollout":   {steps: []string{shop1, "start " + shop2, "finish"}, revision: 2, owner: "shop", may: "shop writer all"},
		"a replaced rollout":   {steps: []string{shop1, "start " + shop2, "start " + ownedRoutes("shop", "a/3", "b/3"), "finish"}, revision: 2, owner: "shop", may: "shop all"},
		"a running rollout":    {steps: []string{shop1, "start " + shop2}, revision: 2, owner: "shop", may: "shop tenant all"},
		"an aborted rollout":   {steps: []string{shop1, "start " + shop2, "abort"}, revision: 2, may: "shop tenant writer all"},
		"a fix with an abort":  {steps: []string{shop1, "start " + shop2, "abort " + routes("b/1")}, revision: 3, owner: "shop", may: "shop tenant all"},
		"another owner's fix":  {steps: []string{shop1, "start " + shop2, "abort " + ownedRoutes("pay", "b/1")}, revision: 3, owner: "pay", may: "shop all"},
		"managed":              {steps: []string{routes("a/1")}, revision: 1, managed: true},
		"managed, with owners": {steps: []string{shop1}, revision: 1, managed: true, owner: "shop", may: "all"},
	} {
		t.Run(name, func(t *testing.T) {
			var may []string
			for i := range 5 { // each caller gets a history of its own
				h := newHarness(t)
				h.svc.cfg.Plugins = nil
				group := &musterv1.Group{Id: "g"}
				if c.managed {
					group.Type = state.TypeIngressController
				}
				if _, err := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: group}); err != nil {
					t.Fatal(err)
				}
				key := h.withCallers()[i]
				for _, step := range c.steps {
					h.step(step)
				}
				if c.managed {
					update := &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "g", ManagedBy: proto.String("controller")}, UpdateMask: []string{"managed_by"}}
					if _, err := h.admin.UpdateGroup(h.as(adminKey), update); err != nil {
						t.Fatal(err)
					}
				}
				resp, err := musterv1.NewConsoleServiceClient(h.conn).CheckRollbacks(h.as(key), &musterv1.CheckRollbacksRequest{Group: "g", Revisions: []uint64{c.revision, 99}})
				offer := resp.GetReverts()[c.revision]
				if err != nil || offer == nil || len(resp.GetReverts()) != 1 {
					t.Fatal(resp, err)
				}
				if key == editorKey && offer.GetOwner() != c.owner {
					t.Errorf("the owner is %q, want %q", offer.GetOwner(), c.owner)
				}
				dry, err := h.revert(key, &musterv1.RevertRequest{Revision: c.revision, Owner: offer.GetOwner(), DryRun: true})
				if err == nil && len(dry.GetChanges()) > 0 {
					_, err = h.revert(key, &musterv1.RevertRequest{Revision: c.revision, Owner: offer.GetOwner(), Changes: dry.GetChanges()})
				}
				if (err == nil) != (offer.GetRefusal() == "") {
					t.Errorf("%s: the offer is %v, and the revert says %v", key, offer, err)
				}
				if offer.GetRefusal() == "" {
					may = append(may, strings.Replace(key, editorKey, "all", 1))
				}
			}
			if got := strings.Join(may, " "); got != c.may {
				t.Errorf("offered to %q, want %q", got, c.may)
			}
		})
	}
}

func TestListRevisions_NamesOwners(t *testing.T) {
	const secret = `routes: [{id: s, uri: /s, labels: {muster/owner: shop}, upstream: {nodes: []}, plugins: {openid-connect: {client_secret: "$secret://env/KEY"}}}]`
	h := history(t)
	for _, step := range []string{routes("a/1"), ownedRoutes("shop", "a/2"), ownedRoutes("pay", "a/2"), "-route/a", secret, "refresh one"} {
		h.step(step)
	}
	resp, err := h.admin.ListRevisions(h.as(viewerKey), &musterv1.ListRevisionsRequest{Group: "g", MaxChanges: proto.Uint32(0)})
	if want := map[uint64]string{2: "shop", 3: "pay", 4: "pay", 5: "shop"}; err != nil || len(resp.GetRevisions()) != 6 || !maps.Equal(resp.GetOwners(), want) {
		t.Errorf("got %v, %v; want the owners %v", resp, err, want)
	}
}

func TestRevert_NamesTheRevisionsInItsWay(t *testing.T) {
	h := history(t, routes("a/1", "b/1"), routes("a/2"), routes("c/3"), "-route/b")
	_, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: 1, DryRun: true})
	wantCode(t, err, codes.FailedPrecondition, ReasonRefused)
	if got := infoIn(err)["later_revisions"]; got != "2" { // b is already as it was before
		t.Errorf("later revisions of r1: %q", got)
	}
	h = history(t, routes("a/1", "b/1"), routes("a/2", "b/2"), routes("a/3"), routes("c/4"), "-route/b")
	if _, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: 2}); infoIn(err)["later_revisions"] != "5 3" {
		t.Errorf("later revisions of r2: %v", infoIn(err))
	}
}

func TestRollback_NamesTheOwnersThatItLeaves(t *testing.T) {
	h := history(t, ownedRoutes("shop", "a/1", "b/1"), ownedRoutes("shop", "a/2"), ownedRoutes("pay", "c/3"), "-route/b", routes("d/5"))
	for named, want := range map[string]string{"": "pay 1 [3]; shop 2 [4 2]; ", "shop": "pay 1 [3]; "} {
		resp, err := h.admin.Rollback(h.as(adminKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1, Owner: named, DryRun: true})
		var got strings.Builder
		for _, kept := range resp.GetKeptOwners() {
			fmt.Fprintf(&got, "%s %d %v; ", kept.GetOwner(), kept.GetObjects(), kept.GetRevisions())
		}
		if err != nil || got.String() != want {
			t.Errorf("with the owner %q: %q, %v; want %q", named, &got, err, want)
		}
	}
}
