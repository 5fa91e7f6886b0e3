package admin

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
)

const tenantKey = "tenant-key"

func ownedBy(name string, r *musterv1.Resource) *musterv1.Resource {
	owner.SetLabel(r, owner.Label, name)
	return r
}

// withTenant returns a group g, and a key of its editor who may use the owner shop.
func withTenant(t *testing.T) *harness {
	t.Helper()
	h := newHarness(t)
	h.group("g")
	hash := sha256.Sum256([]byte(tenantKey))
	key := &musterv1.ApiKey{Name: "tenant", Sha256: hash[:], Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{"g"}, Owners: []string{"shop"}}}
	if _, err := h.svc.CreateApiKey(t.Context(), &musterv1.CreateApiKeyRequest{Key: key}); err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *harness) onlyGroup() *state.Group {
	g, _ := h.store.State().Group("g")
	return g
}

func (h *harness) storeChanges(changes ...*musterv1.Change) {
	h.t.Helper()
	h.stored(&musterv1.CommitCommand{Changes: changes})
}

// nodeOfService returns the first node of a service in the candidate; empty if there is no such service.
func (h *harness) nodeOfService(id string) string {
	e, found := h.onlyGroup().View().Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id})
	if !found {
		return ""
	}
	return e.Resource.GetService().GetUpstream().GetNodes()[0].GetHost()
}

func TestOwners_ObjectsChangeOnlyInTheirOwnersName(t *testing.T) {
	remove := del(musterv1.Kind_KIND_SERVICE, "central")
	for name, c := range map[string]struct {
		key, owner string
		change     *musterv1.Change
		want       codes.Code
	}{
		"deleted":                      {tenantKey, "", remove, codes.InvalidArgument},
		"replaced without the label":   {tenantKey, "", put(serviceOf("central", "10.0.0.2")), codes.InvalidArgument},
		"put as it is":                 {tenantKey, "", put(ownedBy("platform", serviceOf("central", "10.0.0.1"))), codes.InvalidArgument},
		"taken by another owner":       {tenantKey, "shop", put(ownedBy("shop", serviceOf("central", "10.0.0.1"))), codes.InvalidArgument},
		"created for another owner":    {tenantKey, "shop", put(ownedBy("platform", serviceOf("new", "10.0.0.1"))), codes.InvalidArgument},
		"taken over unseen":            {editorKey, "platform", put(ownedBy("platform", serviceOf("plain", "10.0.0.1"))), codes.InvalidArgument},
		"deleted with its service":     {tenantKey, "", del(musterv1.Kind_KIND_SERVICE, "plain"), codes.InvalidArgument},
		"an owner outside the grant":   {tenantKey, "platform", remove, codes.PermissionDenied},
		"a viewer of all groups":       {viewerKey, "platform", remove, codes.PermissionDenied},
		"all groups, without the name": {editorKey, "", remove, codes.InvalidArgument},
		"all groups, with the name":    {editorKey, "platform", remove, codes.OK},
		"the grant's owner":            {tenantKey, "shop", put(ownedBy("shop", serviceOf("new", "10.0.0.1"))), codes.OK},
		"an object without an owner":   {tenantKey, "", put(serviceOf("new", "10.0.0.1")), codes.OK},
	} {
		t.Run(name, func(t *testing.T) {
			h := withTenant(t)
			h.storeChanges(put(ownedBy("platform", serviceOf("central", "10.0.0.1"))), put(serviceOf("plain", "10.0.0.1")), put(ownedBy("platform", routeOf("r", "plain", "/"))))
			req := &musterv1.CommitRequest{Group: "g", Owner: c.owner, Changes: []*musterv1.Change{c.change}, DryRun: true}
			if _, err := h.admin.Commit(h.as(c.key), req); status.Code(err) != c.want {
				t.Errorf("dry run: %v %v, want %s", err, violationsIn(err), c.want)
			}
			req.DryRun = false
			stream, err := h.admin.CommitInParts(h.as(c.key))
			if err == nil {
				_ = stream.Send(&musterv1.CommitInPartsRequest{Part: req}) // CloseAndRecv returns the error
				_, err = stream.CloseAndRecv()
			}
			if status.Code(err) != c.want {
				t.Errorf("in parts: %v %v, want %s", err, violationsIn(err), c.want)
			}
		})
	}
}

func TestOwners_AnEditorOfAllGroupsTransfersAnObjectInOneStep(t *testing.T) {
	service := func(name string) *musterv1.Change { return put(ownedBy(name, serviceOf("s", "10.0.0.1"))) }
	route := func(name string) *musterv1.Change { return put(ownedBy(name, routeOf("r", "s", "/"))) }
	type changes = []*musterv1.Change
	for name, c := range map[string]struct {
		key, owner string
		staged     changes
		changes    changes
		says       string // in the refusal
	}{
		"a service with its route":   {key: editorKey, owner: "shop", changes: changes{service("pay"), route("pay")}},
		"a service alone":            {key: editorKey, owner: "shop", changes: changes{service("pay")}, says: "change both objects together"},
		"a route alone":              {key: editorKey, owner: "shop", changes: changes{route("pay")}, says: "does not belong to the owner pay"},
		"in the next owner's name":   {key: editorKey, owner: "pay", changes: changes{service("pay"), route("pay")}, says: `belongs to owner "shop"`},
		"without a name":             {key: editorKey, changes: changes{service("pay"), route("pay")}, says: `belongs to owner "pay"`},
		"by the group's editor":      {key: tenantKey, owner: "shop", changes: changes{service("pay"), route("pay")}, says: `belongs to owner "pay"`},
		"a new object":               {key: editorKey, owner: "shop", changes: changes{put(ownedBy("pay", serviceOf("new")))}, says: `belongs to owner "pay"`},
		"what is staged for a third": {key: editorKey, owner: "shop", staged: changes{service("web"), route("web")}, changes: changes{service("pay"), route("pay")}, says: `belongs to owner "web"`},
	} {
		t.Run(name, func(t *testing.T) {
			h := withTenant(t)
			h.storeChanges(service("shop"), route("shop"))
			if c.staged != nil {
				h.stored(starting(c.staged...))
			}
			_, err := h.admin.Commit(h.as(c.key), &musterv1.CommitRequest{Group: "g", Owner: c.owner, Changes: c.changes})
			if said := fmt.Sprint(err, violationsIn(err)); (err != nil) != (c.says != "") || !strings.Contains(strings.ReplaceAll(said, `\"`, `"`), c.says) {
				t.Fatalf("got %s, want %q", said, c.says)
			}
			for e := range h.onlyGroup().View().Entries() {
				if (e.Owner() == "pay") != (err == nil) {
					t.Errorf("%s belongs to %q", e.Key, e.Owner())
				}
			}
		})
	}
}

func TestOwners_OneGrantMustHaveBothTheRoleAndTheOwner(t *testing.T) {
	group, write := &musterv1.Group{Id: "g"}, auth.Action{Verb: auth.Write, Kind: auth.KindAny}
	person := auth.Person("al",
		&musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{"g"}, Owners: []string{"shop"}},
		&musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, AllGroups: true, Owners: []string{"audit"}},
		&musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{"other"}, Owners: []string{"pay"}})
	for name, want := range map[string]bool{"": true, "shop": true, "audit": false, "pay": false, "platform": false} {
		if got := person.ForOwner(name).Allows(write, group); got != want {
			t.Errorf("owner %q: %t", name, got)
		}
	}
}

func TestOwners_SecretsStayWithTheirOwner(t *testing.T) {
	h := withTenant(t)
	for _, name := range []string{"platform", "shop"} {
		pair := testcert.New(t, time.Hour, name)
		h.storeChanges(put(ownedBy(name, &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: name, Type: "client", Cert: pair.Cert, Key: pair.Key}}})))
	}
	list := func(req *musterv1.ListResourcesRequest) (others, own *musterv1.StoredResource) {
		req.Group, req.AllOwners = "g", true
		resp, err := h.admin.ListResources(h.as(tenantKey), req)
		if err != nil || len(resp.GetResources()) != 2 {
			t.Fatal(resp, err)
		}
		return resp.GetResources()[0], resp.GetResources()[1]
	}
	if others, own := list(&musterv1.ListResourcesRequest{RevealSecrets: true}); !resource.HasMask(others.GetResource()) || resource.HasMask(own.GetResource()) {
		t.Errorf("revealed: %v and %v", others, own)
	}
	if others, own := list(&musterv1.ListResourcesRequest{Digests: true}); others.GetDigest() != nil || own.GetDigest() == nil {
		t.Errorf("digests over secrets: %v and %v", others, own)
	}

	others, own := list(&musterv1.ListResourcesRequest{})
	for masked, want := range map[*musterv1.Resource]codes.Code{others.GetResource(): codes.InvalidArgument, own.GetResource(): codes.OK} {
		masked.GetSsl().Id = "copy"
		req := &musterv1.CommitRequest{Group: "g", Owner: "shop", DryRun: true, Changes: []*musterv1.Change{put(ownedBy("shop", masked))}}
		if _, err := h.admin.Commit(h.as(tenantKey), req); status.Code(err) != want {
			t.Errorf("a copy with the masked key: %v %v, want %s", err, violationsIn(err), want)
		}
	}
}

func TestOwners_ListsLeaveOthersOutBeforePaging(t *testing.T) {
	h := withTenant(t)
	h.storeChanges(put(ownedBy("platform", serviceOf("a"))), put(serviceOf("b")), put(ownedBy("shop", serviceOf("c"))), put(serviceOf("d")), put(ownedBy("platform", serviceOf("e"))))
	for _, order := range []musterv1.ListOrder{musterv1.ListOrder_LIST_ORDER_UNSPECIFIED, musterv1.ListOrder_LIST_ORDER_NAME, musterv1.ListOrder_LIST_ORDER_CREATED} {
		for want, req := range map[string]*musterv1.ListResourcesRequest{"bd": {}, "bcd": {Owner: "shop"}, "abde": {Owner: "platform"}, "abcde": {AllOwners: true}} {
			req.Group, req.Order, req.PageSize, req.Counts = "g", order, 1, true
			var got []string
			for more := true; more; more = req.GetPageToken() != "" {
				page, err := h.admin.ListResources(h.as(tenantKey), req)
				if err != nil || len(page.GetResources()) != 1 || int(page.GetCounts()["service"]) != len(want) {
					t.Fatalf("%v: %v %v", req, page, err)
				}
				got, req.PageToken = append(got, page.GetResources()[0].GetResource().GetService().GetId()), page.GetNextPageToken()
			}
			if strings.Join(got, "") != want {
				t.Errorf("%v: %v, want %s", req, got, want)
			}
		}
	}
}

func TestOwners_ARollbackKeepsTheStableVersionsOfOthers(t *testing.T) {
	central := func(id, node string) *musterv1.Change { return put(ownedBy("platform", serviceOf(id, node))) }
	h := withTenant(t)
	h.storeChanges(put(serviceOf("own", "10.0.0.1")), put(serviceOf("taken", "10.0.0.1")), central("changed", "10.0.0.1"), central("deleted", "10.0.0.1"), central("staged", "10.0.0.1"))
	h.storeChanges(put(serviceOf("own", "10.0.0.2")), central("taken", "10.0.0.2"), central("changed", "10.0.0.2"), del(musterv1.Kind_KIND_SERVICE, "deleted"),
		central("staged", "10.0.0.2"), central("added", "10.0.0.2"))
	h.stored(starting(central("staged", "10.0.0.3"), central("staged-new", "10.0.0.3"), del(musterv1.Kind_KIND_SERVICE, "added")))
	resp, err := h.admin.Rollback(h.as(tenantKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1})
	if err != nil {
		t.Fatal(err, violationsIn(err))
	}
	for id, want := range map[string]string{
		"own": "10.0.0.1", "taken": "10.0.0.2", "changed": "10.0.0.2", "deleted": "", "added": "10.0.0.2", "staged": "10.0.0.2", "staged-new": "",
	} {
		if got := h.nodeOfService(id); got != want {
			t.Errorf("service %s has node %q, want %q", id, got, want)
		}
	}
	if !slices.ContainsFunc(resp.GetWarnings(), func(w *musterv1.Warning) bool { return w.GetField() == "service/changed" }) {
		t.Errorf("warnings: %v", resp.GetWarnings())
	}
	if _, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1, Owner: "platform"}); err != nil || h.nodeOfService("deleted") == "" {
		t.Errorf("the owner's rollback: %v", err)
	}
}

func TestOwners_AnAbortRestoresStagedObjectsButChangesNoOthers(t *testing.T) {
	h := withTenant(t)
	h.storeChanges(put(ownedBy("platform", serviceOf("central", "10.0.0.1"))), put(ownedBy("platform", serviceOf("leaving", "10.0.0.1"))))
	h.stored(starting(put(ownedBy("platform", serviceOf("central", "10.0.0.2"))), del(musterv1.Kind_KIND_SERVICE, "leaving")))
	now := func(c *musterv1.Change) error {
		_, err := h.admin.Commit(h.as(tenantKey), &musterv1.CommitRequest{Group: "g", Now: true, Changes: []*musterv1.Change{c}})
		return err
	}
	for _, c := range []*musterv1.Change{del(musterv1.Kind_KIND_SERVICE, "leaving"), put(serviceOf("leaving", "10.0.0.9"))} {
		if err := now(c); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: %v", c, err)
		}
	}
	if err := now(put(serviceOf("own", "10.0.0.1"))); err != nil || h.nodeOfService("central") != "10.0.0.1" || h.nodeOfService("leaving") != "10.0.0.1" {
		t.Errorf("%v %v", err, violationsIn(err))
	}
}

func TestOwners_AForwardedWriteKeepsItsExemptionFromQuotas(t *testing.T) {
	leader, follower := withTenant(t), withTenant(t)
	follower.store.follower, follower.toLeader = true, leader.svc.CommitForwarded
	leader.storeChanges(put(serviceOf("own")))
	if _, err := leader.svc.SetQuota(t.Context(), &musterv1.SetQuotaRequest{Group: "g", Quota: &musterv1.Quota{Objects: new(uint64(1))}}); err != nil {
		t.Fatal(err)
	}
	req := &musterv1.CommitRequest{Group: "g", Owner: "shop", Changes: []*musterv1.Change{put(ownedBy("shop", serviceOf("new")))}}
	if _, err := follower.admin.Commit(follower.as(tenantKey), req); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("the tenant: %v", err)
	}
	if _, err := follower.admin.Commit(follower.as(editorKey), req); err != nil {
		t.Errorf("an editor of all groups: %v", err)
	}
}

func TestOwners_AnExpiredCertificateGetsNoKeyOfAnother(t *testing.T) {
	ssl := func(id, name string, pair testcert.Pair) *musterv1.Resource {
		return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: id, Snis: []string{name}, Cert: pair.Cert, Key: pair.Key}}}
	}
	expired, valid := testcert.New(t, -time.Hour, "tenant", "a.test"), testcert.New(t, time.Hour, "platform", "a.test")
	for name, undo := range map[string]func(*harness) error{
		"a rollback beside the default certificate": func(h *harness) error {
			h.storeChanges(del(musterv1.Kind_KIND_SSL, "own"), put(ownedBy("platform", ssl("default", "*", valid))))
			_, err := h.admin.Rollback(h.as(tenantKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1, WithCredentials: true})
			return err
		},
		"the abort of a take-over": func(h *harness) error {
			h.stored(starting(put(ownedBy("platform", ssl("own", "a.test", valid)))))
			_, err := musterv1.NewRolloutServiceClient(h.conn).ChangeRollout(h.as(tenantKey), &musterv1.ChangeRolloutRequest{Group: "g", Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := withTenant(t)
			h.storeChanges(put(ssl("own", "a.test", expired)))
			if err := undo(h); err != nil {
				t.Fatal(err, violationsIn(err))
			}
			if e, _ := h.onlyGroup().View().Get(resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: "own"}); e.Resource.GetSsl().GetKey() != expired.Key {
				t.Error("the tenant's ssl has the platform's key")
			}
		})
	}
}

func TestOwners_TheHistoryOfAnOwnedObjectHasNoSecretsForOthers(t *testing.T) {
	h, pair := withTenant(t), testcert.New(t, time.Hour, "platform")
	ssl := func() *musterv1.Resource {
		return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Type: "client", Cert: pair.Cert, Key: pair.Key}}}
	}
	h.storeChanges(put(ssl()))
	h.storeChanges(put(ownedBy("platform", ssl())))
	resp, err := h.admin.GetResource(h.as(tenantKey), &musterv1.GetResourceRequest{Group: "g", Key: resource.KeyOf(ssl()).Proto(), Revision: 1, RevealSecrets: true})
	if err != nil || !resource.HasMask(resp.GetResource().GetResource()) {
		t.Errorf("the version before the take-over is revealed; %v", err)
	}
}

func TestOwners_TheDerivedIDsOfRulesAreReserved(t *testing.T) {
	h := withTenant(t)
	h.group("other")
	if result := h.store.commit(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
		Group: "other", Changes: []*musterv1.Change{put(ownedBy("platform", serviceOf("s")))},
	}}}); result.Err != nil {
		t.Fatal(result.Err)
	}
	for _, c := range []struct {
		id, owner string
		want      codes.Code
	}{
		{"platform.ip-restriction", "", codes.InvalidArgument}, {"future.ip-restriction", "shop", codes.InvalidArgument},
		{"shop.cors", "shop", codes.OK}, {"v1.cors", "", codes.OK}, {"platform.notes", "", codes.OK},
	} {
		rule := &musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: c.id, Plugins: map[string]*structpb.Struct{"cors": {}}}}}
		req := &musterv1.CommitRequest{Group: "g", Owner: c.owner, DryRun: true, Changes: []*musterv1.Change{put(ownedBy(c.owner, rule))}}
		if _, err := h.admin.Commit(h.as(tenantKey), req); status.Code(err) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestOwners_OnlyWhoMayUseTheOwnerApprovesItsRollout(t *testing.T) {
	for name, want := range map[string]codes.Code{"platform": codes.PermissionDenied, "shop": codes.OK, "": codes.OK} {
		h := withTenant(t)
		h.stored(starting(put(ownedBy(name, serviceOf("s", "10.0.0.1")))))
		req := &musterv1.ChangeRolloutRequest{Group: "g", Action: musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE}
		if _, err := musterv1.NewRolloutServiceClient(h.conn).ChangeRollout(h.as(tenantKey), req); status.Code(err) != want {
			t.Errorf("owner %q: %v", name, err)
		}
	}
}
