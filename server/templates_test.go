package server

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestTemplate_ReachesNewGroupsAndNoDataPlane(t *testing.T) {
	t.Parallel()
	n, tenant := start(t, testConfig(t)), map[string]string{"env": "tenant"}
	create := func(g *musterv1.Group) {
		if _, err := n.admin.CreateGroup(n.ctx(), &musterv1.CreateGroupRequest{Group: g}); err != nil {
			t.Fatal(err)
		}
	}
	create(&musterv1.Group{Id: "new-tenants", Labels: tenant, Template: "platform"})
	service := serviceOf("status", 8080)
	owner.SetLabel(service, owner.Label, "platform")
	if _, err := n.admin.Commit(n.ctx(), &musterv1.CommitRequest{Group: "new-tenants", Owner: "platform", Changes: []*musterv1.Change{put(service)}}); err != nil {
		t.Fatal(err)
	}
	create(&musterv1.Group{Id: "acme", Labels: tenant})
	gateway, stranger := n.dataPlane("gw", "acme"), n.dataPlane("gw", "new-tenants")
	testwait.Until(t, "the new group serves the copy", func() bool { return strings.Contains(gateway.text(), "service/status") })
	testwait.Until(t, "the template's data plane is refused", func() bool { return stranger.ended() != nil })
	if err := stranger.ended(); !strings.Contains(err.Error(), "is a template") {
		t.Errorf("refused with %v", err)
	}
	if relayed, err := (servedGroups{n.srv}).Groups(); err != nil || len(relayed) != 1 || relayed[0].GetId() != "acme" {
		t.Errorf("relays get %v, %v", relayed, err)
	}
	if got := n.finding("templates"); !strings.HasPrefix(got, "SEVERITY_OK") {
		t.Errorf("doctor: %s", got)
	}

	n.group("late")
	if _, err := n.admin.UpdateGroup(n.ctx(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "late", Labels: tenant}}); err != nil {
		t.Fatal(err)
	}
	if got, want := n.finding("templates"), "SEVERITY_WARNING 1 object of template new-tenants missing: service/status"; got != want {
		t.Errorf("doctor after relabelling: %s", got)
	}

	// Each step follows the advice of the finding before it.
	const different = "SEVERITY_WARNING 1 object different from template new-tenants: service/status"
	service = serviceOf("status", 8081)
	owner.SetLabel(service, owner.Label, "platform")
	for _, step := range []struct{ groups, want string }{{"late", different}, {"acme new-tenants", "SEVERITY_OK"}} {
		for group := range strings.FieldsSeq(step.groups) {
			if _, err := n.admin.Commit(n.ctx(), &musterv1.CommitRequest{Group: group, Owner: "platform", Changes: []*musterv1.Change{put(service)}}); err != nil {
				t.Fatal(err)
			}
		}
		if got := n.finding("templates"); !strings.HasPrefix(got, step.want) {
			t.Errorf("doctor after a change of %s: %s", step.groups, got)
		}
	}
}
