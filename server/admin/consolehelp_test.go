package admin

import (
	"maps"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestGetNames_KnowsPresentAndPastObjectsOfTheGroup(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.group("other")
	want, ids := map[string]string{}, []string{"explicit", resource.GeneratedID("never")}
	for _, name := range []string{"present", "past"} {
		id := resource.GeneratedID(name)
		service := serviceOf(id, "10.0.0.1")
		service.GetService().Name = name
		h.commit(put(service))
		want[id], ids = name, append(ids, id)
	}
	h.commit(del(musterv1.Kind_KIND_SERVICE, resource.GeneratedID("past")), put(serviceOf("explicit", "10.0.0.1")))
	for group, want := range map[string]map[string]string{"g": want, "other": nil} {
		resp, err := h.svc.GetNames(t.Context(), &musterv1.GetNamesRequest{Group: group, Ids: ids})
		if err != nil || !maps.Equal(resp.GetNames(), want) {
			t.Errorf("group %s: %v, %v; want %v", group, resp, err, want)
		}
	}
	if _, err := h.svc.GetNames(t.Context(), &musterv1.GetNamesRequest{Group: "g", Ids: make([]string, maxAsked+1)}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("too many ids: %v", err)
	}
}

func TestCheckRollbacks_RefusesWhatARollbackWould(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.commit(put(serviceOf("a", "10.0.0.1")))
	h.commit(put(serviceOf("b", "10.0.0.1")))
	revisions := []uint64{1, 2, 3}
	resp, err := h.svc.CheckRollbacks(t.Context(), &musterv1.CheckRollbacksRequest{Group: "g", Revisions: revisions})
	if err != nil || len(resp.GetRefusals()) != 1 {
		t.Fatal(resp, err)
	}
	for _, to := range revisions {
		_, err := h.admin.Rollback(h.as(adminKey), &musterv1.RollbackRequest{Group: "g", ToRevision: to, DryRun: true})
		if refusal := resp.GetRefusals()[to]; (err != nil) != (refusal != "") {
			t.Errorf("revision %d: the check says %q, and the rollback %v", to, refusal, err)
		}
	}
}

func TestGetSchema_SendsOnlyItsVersionUntilACustomPluginChanges(t *testing.T) {
	h := history(t)
	known := ""
	for _, c := range []struct {
		step    string
		changes bool
	}{
		{routes("a/1"), true},
		{routes("a/2"), false},
		{"custom_plugins: [{id: p, source: one}]", true},
		{"custom_plugins: [{id: p, source: two}]", true},
		{"-route/a", false},
		{"-custom_plugin/p", true},
	} {
		h.step(c.step)
		resp, err := h.svc.GetSchema(t.Context(), &musterv1.GetSchemaRequest{Group: "g", KnownVersion: known})
		if err != nil || (len(resp.GetObjects()) > 0) != c.changes || (resp.GetVersion() != known) != c.changes {
			t.Errorf("after %s: %d objects and version %q after %q, %v", c.step, len(resp.GetObjects()), resp.GetVersion(), known, err)
		}
		known = resp.GetVersion()
	}
}
