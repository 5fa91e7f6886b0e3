package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/upgrade"
)

const (
	masking = `routes: [{id: cards, uri: /cards, upstream: {nodes: []}, plugins: {serverless-post-function: {phase: body_filter, functions: ['return function() %s end']}}}]`
	cluster = `xds_resources: [{id: big, resource: {"@type": type.googleapis.com/envoy.config.cluster.v3.Cluster, name: big, alt_stat_name: %s}}]`
	// leakyMask needs whole bodies, and wholeMask collects them.
	leakyMask = `ngx.arg[1] = ngx.arg[1]:gsub("%d+", "x")`
	wholeMask = `local body = require("apisix.core").response.hold_body_chunk(ngx.ctx.api_ctx) if body then ngx.arg[1] = body:gsub("%d+", "x") end`
)

// oldGroup returns a harness whose group g has level 6, and a revision for each text.
func oldGroup(t *testing.T, revisions ...string) *harness {
	t.Helper()
	h := newHarness(t)
	h.svc.cfg.Plugins, h.svc.cfg.Compiler = plugin.Set(), realTrials{}
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: 6}}})
	for _, text := range revisions {
		h.stored(&musterv1.CommitCommand{Changes: changesOf(t, text)})
	}
	return h
}

func (h *harness) accept() {
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_ChangeGroup{ChangeGroup: upgrade.Accepting(h.current().Meta())}})
}

func (h *harness) besidePreviousServer() {
	h.svc.cfg.CheckServers = func(_ context.Context, need release.Number) error {
		if need > release.Previous {
			return errors.New(`server "old" runs 0.7`)
		}
		return nil
	}
}

func TestGroup_LevelAndMarkAreSetByTheServer(t *testing.T) {
	h := oldGroup(t)
	for _, sent := range []*musterv1.Group{{Id: "a"}, {Id: "b", Level: state.GroupLevel, UpgradedTo: 8}} {
		resp, err := h.svc.CreateGroup(t.Context(), &musterv1.CreateGroupRequest{Group: sent})
		if g := resp.GetGroup(); err != nil || g.GetLevel() != state.GroupLevel || g.GetUpgradedTo() != 0 {
			t.Errorf("beside an old group: %v, %v", g, err)
		}
	}
	_, err := h.svc.CreateGroup(t.Context(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "c", Level: 6}})
	wantText(t, err, "group.level", "is set by the server")
	_, err = h.svc.UpdateGroup(t.Context(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "g", Level: 7}, UpdateMask: []string{"level"}})
	wantText(t, err, "is set by the server")
	if _, err = h.svc.UpdateGroup(t.Context(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "g", UpgradedTo: 8}}); err != nil {
		t.Error(err)
	}
	if h.store.State().Release() != release.Previous {
		t.Error("the way back has ended")
	}
}

func TestCommit_SaysThatItsGroupIsWithheld(t *testing.T) {
	h := oldGroup(t)
	const says = "withhold group g, and its data planes keep what they have: the upgrade to 0.8 would change it (the group has level 6"
	if got := fmt.Sprint(h.commit(put(serviceOf("a", "10.0.0.1"))).GetWarnings()); !strings.Contains(got, says) || !strings.Contains(got, "muster/accept-upgrade=0.8") {
		t.Errorf("before the label: %s", got)
	}
	h.accept()
	if got := h.commit(put(serviceOf("b", "10.0.0.1"))).GetWarnings(); len(got) > 0 || h.store.State().Release() != release.Previous {
		t.Errorf("with the label: %v", got)
	}
}

func TestRaiseGroup(t *testing.T) {
	for name, c := range map[string]struct {
		stored   string
		accepted bool
		refusal  string
	}{
		"accepted":             {routes("a/1"), true, ""},
		"not accepted":         {routes("a/1"), false, "accept it with the label"},
		"a mask that collects": {fmt.Sprintf(masking, wholeMask), true, ""},
		"a mask that leaks":    {fmt.Sprintf(masking, leakyMask), true, "route/cards gets a response's body in parts"},
		"too large":            {fmt.Sprintf(cluster, strings.Repeat("x", compile.MaxResource)), true, "makes a resource too large"},
		"two authentications":  {"global_rules: [" + keyAuthRule + basicAuthRule + "]", true, "is one of two global authentications"},
	} {
		t.Run(name, func(t *testing.T) {
			h := oldGroup(t, c.stored)
			var records []auth.Record
			h.svc.cfg.Audit = func(_ context.Context, r auth.Record) { records = append(records, r) }
			if c.accepted {
				h.accept()
			}
			err := h.svc.RaiseGroup(t.Context(), "g")
			g := h.current()
			if c.refusal != "" {
				wantText(t, err, c.refusal)
				if !errors.Is(err, ErrWithheld) || g.Level() != 6 || len(records) > 0 {
					t.Errorf("%v: level %d, and the records %v", err, g.Level(), records)
				}
				return
			}
			info, _ := g.RevisionInfo(2)
			if err != nil || g.Level() != state.GroupLevel || !upgrade.Marked(g) || info.GetMessage() != "upgrade to 0.8 from level 6" {
				t.Errorf("%v: %v with the revision %v", err, g.Meta(), info)
			}
			if len(records) != 1 || records[0].Change.Revision != 2 {
				t.Errorf("the audit records are %v", records)
			}
		})
	}
}

// The leader may have died after the raise, before it had the result.
func TestRaiseGroup_ASecondRaiseChangesNothing(t *testing.T) {
	h := oldGroup(t, routes("a/1"))
	h.accept()
	for range 2 {
		if err := h.svc.RaiseGroup(t.Context(), "g"); err != nil || h.current().Revision() != 2 {
			t.Errorf("%v at revision %d", err, h.current().Revision())
		}
	}
}

func TestCommitForwarded_RaisesForThePreviousRelease(t *testing.T) {
	for _, c := range []struct {
		mask         string
		asked, level uint32
	}{{wholeMask, 7, 7}, {wholeMask, 5, 6}, {leakyMask, 7, 6}} {
		h := oldGroup(t, fmt.Sprintf(masking, c.mask))
		req := &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "g", Level: c.asked}}
		resp, err := h.svc.CommitForwarded(t.Context(), &musterv1.WriteRequest{Write: &musterv1.WriteRequest_SetLevel{SetLevel: req}})
		if err != nil || h.current().Level() != c.level || (resp.GetStatus() == nil) != (c.level == 7) || h.store.State().Release() != release.Previous {
			t.Errorf("%+v: level %d after %v, %v", c, h.current().Level(), resp, err)
		}
	}
}

func TestRollback_AcrossTheRaiseRestoresNothingThatBlocks(t *testing.T) {
	for says, revisions := range map[string][]string{
		"correct it and apply it instead": {fmt.Sprintf(masking, leakyMask), fmt.Sprintf(masking, wholeMask)},
		"multi-auth":                      {"global_rules: [" + keyAuthRule + basicAuthRule + "]", "-global_rule/b "},
	} {
		h := oldGroup(t, revisions...)
		h.accept()
		if err := h.svc.RaiseGroup(t.Context(), "g"); err != nil {
			t.Fatal(err)
		}
		_, rollback := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1})
		_, revert := h.revert(editorKey, &musterv1.RevertRequest{Revision: 2})
		for _, err := range []error{rollback, revert} {
			wantCode(t, err, codes.InvalidArgument, ReasonInvalid)
			if got := fmt.Sprint(violationsIn(err)); !strings.Contains(got, says) {
				t.Errorf("%s does not say %s", got, says)
			}
		}
	}
}

func TestRollback_RestoresCodeThatWasWrittenForParts(t *testing.T) {
	h := oldGroup(t)
	h.accept()
	if err := h.svc.RaiseGroup(t.Context(), "g"); err != nil {
		t.Fatal(err)
	}
	written := h.commit(changesOf(t, fmt.Sprintf(masking, leakyMask))...).GetRevision()
	h.commit(changesOf(t, "-route/cards ")...)
	if _, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: written}); err != nil {
		t.Error(err, violationsIn(err))
	}
}

// changedByName has an upgrade check that lists the objects whose IDs begin with "changed".
type changedByName struct{ fakeCompiler }

func (changedByName) UpgradeChanges(g *state.Group, _ upgrade.Compilations) (changes upgrade.Changes) {
	for e := range g.View().Entries() {
		if strings.HasPrefix(e.Key.ID, "changed") && !upgrade.Marked(g) {
			changes = append(changes, &musterv1.UpgradeChange{Object: e.Key.Proto(), Effect: "gets another default"})
		}
	}
	return changes
}

func TestCreateGroup_MarksGroupsOfANewCluster(t *testing.T) {
	for _, previous := range []bool{false, true} {
		h := newHarness(t)
		if previous {
			h.besidePreviousServer()
		}
		for _, id := range []string{"first", "second"} {
			if marked := h.group(id).GetUpgradedTo() != 0; marked == previous {
				t.Errorf("beside an older server: %t; group %s is marked: %t", previous, id, marked)
			}
		}
	}
}

func TestCommit_MarksItsGroupInsteadOfAddingAChange(t *testing.T) {
	for _, c := range []struct {
		name, stored    string
		previous, marks bool
		says            string
	}{
		{name: "a clear group", marks: true, says: "first write that needs 0.8, so 0.7 can no longer read"},
		{name: "beside an older server", previous: true, says: "withhold group g"},
		{name: "a group that is withheld already", stored: "changed-1", says: "withhold group g"},
	} {
		h := newHarness(t)
		h.apply("ann", &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
		h.svc.cfg.Compiler = changedByName{}
		if c.previous {
			h.besidePreviousServer()
		}
		if c.stored != "" {
			h.stored(&musterv1.CommitCommand{Changes: []*musterv1.Change{put(serviceOf(c.stored, "10.0.0.1"))}})
		}
		h.commit(put(serviceOf("plain", "10.0.0.1")))
		if upgrade.Marked(h.current()) {
			t.Errorf("%s: a write without a change has marked it", c.name)
		}
		warnings := fmt.Sprint(h.commit(put(serviceOf("changed-2", "10.0.0.1"))).GetWarnings())
		if upgrade.Marked(h.current()) != c.marks || !strings.Contains(warnings, c.says) {
			t.Errorf("%s: %v with %s", c.name, h.current().Meta(), warnings)
		}
	}
}

func TestCreateGroup_CopiesNoMaskThatWouldLeak(t *testing.T) {
	h := newHarness(t)
	h.template("tenants", "platform", "tenant", fmt.Sprintf(masking, leakyMask))
	_, err := h.createWith("tenant")
	wantText(t, err, `template "tenants" cannot be copied`, "in parts")
}
