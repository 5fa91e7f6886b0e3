package admin

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func labelsOf(keys string) map[string]string {
	labels := map[string]string{}
	for _, key := range strings.Fields(keys) {
		labels[key] = "yes"
	}
	return labels
}

// template creates a template with labels and objects, which are not validated.
func (h *harness) template(id, name, labels, objects string) {
	h.t.Helper()
	h.svc.cfg.Plugins = nil
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: id, Template: name, Labels: labelsOf(labels), Level: 5}}})
	h.addToTemplate(id, name, objects)
}

func (h *harness) addToTemplate(id, name, objects string) {
	changes := changesOf(h.t, objects)
	for _, c := range changes {
		owner.SetLabel(c.GetPut(), owner.Label, name)
	}
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: id, Changes: changes}}})
}

// createWith creates group g. Every call has the same request id.
func (h *harness) createWith(labels string) (*musterv1.Group, error) {
	resp, err := h.admin.CreateGroup(h.as(editorKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "g", Labels: labelsOf(labels)}, RequestId: "make"})
	return resp.GetGroup(), err
}

func TestCreateGroup_CopiesOneTemplateOfEachOwner(t *testing.T) {
	for _, c := range []struct {
		labels        string
		want, refusal string
	}{
		{labels: "other"},
		{labels: "tenant", want: "t/1"},
		{labels: "tenant gold", want: "t/2"},
		{labels: "tenant audited", want: "audit/1 t/1"},
		{labels: "tenant region", refusal: `"regions" and "tenants" of owner "platform" equally well`},
		{labels: "tenant gold region", want: "t/2"},
		{labels: "tenant clash", refusal: `route/t: in the copy of template "clashing": belongs to owner "platform"`},
		{labels: "broken", refusal: `service/s.upstream: in the copy of template "broken": cannot be translated`},
	} {
		t.Run(c.labels, func(t *testing.T) {
			h := newHarness(t)
			h.template("tenants", "platform", "tenant", routes("t/1"))
			h.template("gold", "platform", "tenant gold", routes("t/2"))
			h.template("regions", "platform", "region", routes("r/1"))
			h.template("audits", "security", "audited", routes("audit/1"))
			h.template("clashing", "security", "clash", routes("t/3"))
			h.template("broken", "security", "broken", "services: [{id: s, desc: "+uncompilable+", upstream: {nodes: []}}]")
			entries := h.store.applied
			created, err := h.createWith(c.labels)
			if c.refusal != "" {
				wantText(t, err, c.refusal)
				if h.current() != nil {
					t.Error("the group exists")
				}
				return
			}
			if err != nil || uris(h.current().View()) != c.want || h.store.applied != entries+1 {
				t.Fatalf("%v after %d entries", err, h.store.applied-entries)
			}
			if created.GetLevel() != state.GroupLevel {
				t.Errorf("has level %d", created.GetLevel())
			}
			if again, err := h.createWith(c.labels); err != nil || again.GetRevision() != created.GetRevision() || created.GetRevision() != h.current().Revision() {
				t.Errorf("created %v, and the retry %v, %v", created, again, err)
			}
		})
	}
}

func TestCreateGroup_CopiesAgainIfATemplateChangesMeanwhile(t *testing.T) {
	for want, change := range map[string]func(*harness){
		"a/1 b/1": func(h *harness) { h.addToTemplate("tenants", "platform", routes("b/1")) },
		"c/1":     func(h *harness) { h.template("gold", "platform", "tenant gold", routes("c/1")) },
		"": func(h *harness) {
			h.apply("ann", &musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "tenants", Force: true}}})
		},
	} {
		h := newHarness(t)
		h.template("tenants", "platform", "tenant", routes("a/1"))
		h.store.follower, h.store.before = true, func(*fakeStore) { change(h) }
		if _, err := h.createWith("tenant gold"); err != nil || uris(h.current().View()) != want {
			t.Errorf("want %q: %v", want, err)
		}
	}
	h := newHarness(t)
	h.store.before = func(*fakeStore) { h.template("first", "platform", "", routes("a/1")) }
	if _, err := h.createWith(""); err != nil || uris(h.current().View()) != "a/1" {
		t.Errorf("with the first template: %v", err)
	}
}

// groupSecrets is a secret manager that has one value for all references of some groups.
type groupSecrets map[string]string

func (s groupSecrets) Lookup(_ context.Context, group string, refs []string) (map[string]string, map[string]error) {
	if s[group] == "" {
		return nil, map[string]error{refs[0]: errors.New("not for this group")}
	}
	return map[string]string{refs[0]: s[group]}, nil
}

func TestCreateGroup_LooksUpSecretsForTheNewGroup(t *testing.T) {
	const ref = "$secret://env/KEY"
	h := newHarness(t)
	h.template("tenants", "platform", "", `consumers: [{username: c, plugins: {key-auth: {key: "`+ref+`"}}}]`)
	h.svc.cfg.Secrets = groupSecrets{"tenants": "of the template"}
	_, err := h.createWith("")
	wantText(t, err, "not for this group")
	if h.current() != nil {
		t.Fatal("the group exists")
	}
	h.svc.cfg.Secrets = groupSecrets{"g": "of the group"}
	if _, err := h.createWith(""); err != nil {
		t.Fatal(err)
	}
	if secret, _ := h.current().View().Secret(ref); secret != "of the group" {
		t.Errorf("has the secret %q", secret)
	}
}

func TestTemplate_ChangesOnlyByEditorsOfAllGroups(t *testing.T) {
	h := newHarness(t)
	h.template("g", "platform", "tenant", routes("a/1"))
	h.storeKey("tenant", &musterv1.Grant{Role: musterv1.Role_ROLE_ADMIN, Labels: labelsOf("tenant")})
	h.storeKey("owner", &musterv1.Grant{Role: musterv1.Role_ROLE_ADMIN, Labels: labelsOf("tenant"), Owners: []string{"platform"}})
	commit := func(key, name, objects string) error {
		_, err := h.admin.Commit(h.as(key), &musterv1.CommitRequest{Group: "g", Owner: name, Changes: changesOf(t, objects)})
		return err
	}
	update := func(key string, g *musterv1.Group, field string) error {
		g.Id = "g"
		_, err := h.admin.UpdateGroup(h.as(key), &musterv1.UpdateGroupRequest{Group: g, UpdateMask: []string{field}})
		return err
	}
	for _, c := range []struct {
		key  string
		want codes.Code
	}{{"tenant", codes.NotFound}, {"owner", codes.PermissionDenied}, {editorKey, codes.OK}} {
		if c.want == codes.OK {
			wantText(t, commit(c.key, "", routes("b/1")), `does not belong to owner "platform"`)
			wantText(t, update(c.key, &musterv1.Group{Template: "other"}, "description"), "cannot be changed after creation")
		}
		errs := []error{commit(c.key, "platform", "-route/a"), update(c.key, &musterv1.Group{Description: "new"}, "description")}
		_, err := h.admin.DeleteGroup(h.as(c.key), &musterv1.DeleteGroupRequest{Group: "g", Force: true})
		for i, err := range append(errs, err) {
			if status.Code(err) != c.want {
				t.Errorf("%s, request %d: %v, want %s", c.key, i, err, c.want)
			}
		}
	}
}

func TestTemplate_HasNoJoinTokens(t *testing.T) {
	h := tenants(t)
	h.template("g", "platform", "", "")
	req := &musterv1.CreateJoinTokenRequest{Group: "g", Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Ttl: durationpb.New(time.Hour)}
	_, err := musterv1.NewJoinTokenServiceClient(h.conn).CreateJoinToken(h.as(adminKey), req)
	wantText(t, err, "is a template")
}
