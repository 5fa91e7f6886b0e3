package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/fleet"
)

// eightPlanes is a fleet of eight connected data planes.
type eightPlanes struct{ *fleet.Registry }

func (eightPlanes) List(string, fleet.ListOptions) (planes []*musterv1.DataPlane) {
	for i := range 8 {
		planes = append(planes, &musterv1.DataPlane{Id: fmt.Sprint("dp-", i), Stageable: true, State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED})
	}
	return planes
}

// changesOf returns the puts of a file, and deletions for the words before it, such as -route/a.
func changesOf(t interface{ Fatal(...any) }, text string) (changes []*musterv1.Change) {
	for strings.HasPrefix(text, "-") {
		var word string
		word, text, _ = strings.Cut(text[1:], " ")
		key, _ := resource.ParseKey(word)
		changes = append(changes, del(key.Kind, key.ID))
	}
	if text == "" {
		return changes
	}
	file, problems := resource.Decoder{}.File("test.yaml", []byte("{"+text+"}"))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	for _, r := range file.Resources {
		changes = append(changes, put(r))
	}
	return changes
}

const (
	plannedObjects = `upstreams: [{id: u, nodes: {"10.0.0.1:80": 1}}],
routes: [{id: a, uri: /a, upstream_id: u, plugins: {key-auth: {}}}, {id: b, uri: /b, upstream_id: u},
  {id: login, uri: /login, upstream_id: u, plugins: {openid-connect: {client_id: x, client_secret: old}}}],
consumers: [{username: ann, credentials: [{id: k, name: k, type: key-auth, config: {key: k}}, {id: leaked, name: leaked, type: key-auth, config: {key: leaked}}]}]`
	editA      = `routes: [{id: a, uri: /a, upstream_id: u, plugins: {key-auth: {}}, desc: one}]`
	editAAgain = `routes: [{id: a, uri: /a, upstream_id: u, plugins: {key-auth: {}}, desc: two}]`
	editB      = `routes: [{id: b, uri: /b, upstream_id: u, desc: one}]`
	newNodes   = `upstreams: [{id: u, nodes: {"10.0.0.2:80": 1}}]`
	toBasic    = `routes: [{id: a, uri: /a, upstream_id: u, plugins: {basic-auth: {}}}],
consumers: [{username: ann, credentials: [{id: k, name: k, type: basic-auth, config: {username: ann, password: p}}]}]`
	revocation = "-credential/ann/leaked "
)

// withPlan returns a harness whose group g has a default plan and the planned objects.
func withPlan(t *testing.T, plan string) *harness {
	t.Helper()
	h := newHarness(t)
	h.svc.cfg.Fleet, h.svc.cfg.Plugins = eightPlanes{h.fleet}, nil
	if _, err := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "g", Rollout: plan}}); err != nil {
		t.Fatal(err)
	}
	h.stored(&musterv1.CommitCommand{Changes: changesOf(t, plannedObjects)})
	return h
}

func (h *harness) current() *state.Group {
	g, _ := h.store.State().Group("g")
	return g
}

// write commits as clients do: after a refusal they send the urgent part.
func (h *harness) write(key, plan string, changes []*musterv1.Change) (*musterv1.CommitResponse, error) {
	req := &musterv1.CommitRequest{Group: "g", Rollout: plan, Changes: changes}
	resp, err := h.admin.Commit(h.as(key), req)
	if urgent := failover.UrgentPart(req, err); urgent != nil {
		if _, err := h.admin.Commit(h.as(key), urgent); err != nil {
			h.t.Errorf("the urgent part: %v %v", err, violationsIn(err))
		}
	}
	return resp, err
}

func keysIn(changes []state.Change) string {
	var keys []string
	for _, c := range changes {
		if c.Result() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			keys = append(keys, c.Key.String())
		}
	}
	return strings.Join(keys, " ")
}

func TestPlan_AdvisesNoAbortOfTheRoutesThatANewCredentialNeeds(t *testing.T) {
	h := withPlan(t, "25%:approve")
	_, err := h.write(editorKey, "", changesOf(t, toBasic))
	wantText(t, err, "or apply the change with --now")

	route, consumer, _ := strings.Cut(toBasic, ",\n")
	if _, err := h.write(editorKey, "", changesOf(t, route)); err != nil {
		t.Fatal(err)
	}
	_, err = h.write(editorKey, "", changesOf(t, consumer))
	wantText(t, err, "keep both credentials")
	if strings.Contains(err.Error(), "--now") {
		t.Error(err)
	}
	both := changesOf(t, strings.Replace(consumer, "id: k, name: k", "id: basic, name: basic", 1))
	if _, err := h.write(editorKey, "", both); err != nil {
		t.Errorf("with both credentials: %v", err)
	}
}

func TestPlan_HoldsDuringARollout(t *testing.T) {
	const plan, author, other = "25%:approve", editorKey, adminKey
	for _, c := range []struct {
		name string
		// defaultPlan is the group's. The author has staged editA, after an aborted rollout of undone.
		defaultPlan        string
		undone             string
		key, plan, changes string
		// says is a part of the error or a warning. everybody is what changes on the stable side.
		says, everybody, staged string
		replaces, waits         bool
	}{
		{name: "another object", defaultPlan: plan, key: author, changes: editB, says: `the change of route "b" must be staged too`, staged: "route/a", waits: true},
		{name: "another object without a plan", key: other, changes: editB, everybody: "route/b", staged: "route/a"},
		{name: "a second rollout", key: other, plan: plan, changes: editB, says: "is still running", staged: "route/a", waits: true},
		{name: "none", defaultPlan: plan, key: other, plan: "none", changes: editB, everybody: "route/b", staged: "route/a"},
		{name: "none for a staged object", defaultPlan: plan, key: author, plan: "none", changes: revocation + editAAgain, says: "is staged in", everybody: "credential/ann/leaked", staged: "route/a"},
		{name: "the author", defaultPlan: plan, key: author, changes: editAAgain, staged: "route/a", replaces: true},
		{name: "the author with a plan", key: author, plan: plan, changes: editAAgain, staged: "route/a", replaces: true},
		{name: "the author without one", key: author, changes: editAAgain, says: "can replace it with --rollout", staged: "route/a"},
		{name: "somebody else", defaultPlan: plan, key: other, changes: editAAgain, says: "only its author ed", staged: "route/a", waits: true},
		{name: "back", defaultPlan: plan, key: author, changes: `routes: [{id: a, uri: /a, upstream_id: u, plugins: {key-auth: {}}}]`},
		{name: "back, with another change", defaultPlan: plan, key: author, changes: `-route/b routes: [{id: a, uri: /a, upstream_id: u, plugins: {key-auth: {}}}]`, staged: "route/b", replaces: true},
		{name: "nodes", defaultPlan: plan, key: other, changes: newNodes, says: "reaches all data planes", everybody: "upstream/u", staged: "route/a"},
		{name: "nodes with a plan of their own", key: other, plan: plan, changes: newNodes, says: "must be staged too", staged: "route/a", waits: true},
		{name: "nodes and more", defaultPlan: plan, key: other, changes: `upstreams: [{id: u, nodes: {"10.0.0.2:80": 1}, scheme: https, tls: {sni: a.test}}]`, says: "must be staged too", staged: "route/a", waits: true},
		{name: "nodes that were undone", defaultPlan: plan, undone: `upstreams: [{id: u, nodes: {"10.0.0.2:80": 1, "10.0.0.3:80": 1}}]`, key: other, changes: newNodes, says: "must be staged too", staged: "route/a", waits: true},
		{name: "other nodes than were undone", defaultPlan: plan, undone: `upstreams: [{id: u, nodes: {"10.0.0.3:80": 1}}]`, key: other, changes: newNodes, everybody: "upstream/u", staged: "route/a"},
		{name: "no nodes", defaultPlan: plan, key: other, changes: `upstreams: [{id: u, nodes: []}]`, says: "must be staged too", staged: "route/a", waits: true},
		{name: "a replacement without a cohort", key: author, plan: "site=9:1m", changes: revocation + editAAgain, says: "were not made either", everybody: "credential/ann/leaked", staged: "route/a"},
		{name: "a secret in a replacement", key: author, plan: plan, changes: `routes: [{id: a, uri: /a, upstream_id: u}, {id: login, uri: /login, desc: x, upstream_id: u, plugins: {openid-connect: {client_id: x, client_secret: new}}}]`,
			says: "its old secrets stay in use", staged: "route/a route/login", replaces: true},
		{name: "a secret", defaultPlan: plan, key: other, changes: `routes: [{id: login, uri: /login, upstream_id: u, plugins: {openid-connect: {client_id: x, client_secret: new}}}]`, everybody: "route/login", staged: "route/a"},
		{name: "urgent beside refused", defaultPlan: plan, key: other, changes: revocation + editB + "," + newNodes, says: "must be staged too", everybody: "credential/ann/leaked upstream/u", staged: "route/a", waits: true},
		{name: "urgent beside a replacement", key: author, plan: plan, changes: revocation + editAAgain + "," + newNodes, everybody: "credential/ann/leaked upstream/u", staged: "route/a", replaces: true},
		{name: "a credential moves with its route", defaultPlan: plan, key: author, changes: toBasic, says: "keep both credentials", staged: "route/a"},
		{name: "the same while it must wait", defaultPlan: plan, key: other, changes: toBasic, says: "only its author", staged: "route/a", waits: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := withPlan(t, c.defaultPlan)
			if c.undone != "" {
				_, _ = h.write(author, plan, changesOf(t, c.undone))
				if _, err := h.svc.ChangeRollout(t.Context(), &musterv1.ChangeRolloutRequest{Group: "g", Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT}); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := h.write(author, plan, changesOf(t, editA)); err != nil {
				t.Fatal(err, violationsIn(err))
			}
			before := h.current()
			resp, err := h.write(c.key, c.plan, changesOf(t, c.changes))
			after := h.current()
			if said := fmt.Sprint(err, resp.GetWarnings()); !strings.Contains(said, c.says) || (c.says == "" && err != nil) {
				t.Errorf("got %s, want %q", said, c.says)
			}
			if waits := failover.Info(err).GetMetadata()["rollout"] != ""; waits != c.waits {
				t.Errorf("the refusal names a rollout to wait for: %t", waits)
			}
			if everybody, staged := keysIn(after.StableChanges(before)), keysIn(after.Staged()); everybody != c.everybody || staged != c.staged {
				t.Errorf("everybody got %q, and %q is staged", everybody, staged)
			}
			if replaces := after.Rollout().GetReplaces() == before.Rollout().GetId(); replaces != c.replaces {
				t.Errorf("the rollout is %v", after.Rollout())
			}
			if old := rolloutOf(after, before.Rollout().GetId()); (old.GetState() == musterv1.RolloutState_ROLLOUT_STATE_ABORTED) != (c.replaces || c.staged == "") {
				t.Errorf("the first rollout is %v", old)
			}
		})
	}
}

func TestPlan_RemembersUndoneNodesAfterOtherChanges(t *testing.T) {
	h := withPlan(t, "25%:approve")
	h.commit(changesOf(t, newNodes)...)
	h.stored(&musterv1.CommitCommand{Rollout: &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_REVERT, Id: h.current().Rollout().GetId()}})
	h.commit(changesOf(t, editA)...)
	h.commit(changesOf(t, `upstreams: [{id: u, nodes: {"10.0.0.3:80": 1}}]`)...)
	if _, err := h.write(editorKey, "", changesOf(t, newNodes)); err == nil {
		t.Error("the reverted nodes reached everybody")
	}
	h.commit(changesOf(t, `upstreams: [{id: u, nodes: {"10.0.0.1:80": 1}}]`)...)
}

func TestPlan_RefusesACredentialThatMovesWithItsRoute(t *testing.T) {
	const other = `consumers: [{username: ann, credentials: [{id: new, name: new, type: basic-auth, config: {username: ann, password: p}}]}]`
	const route = `routes: [{id: a, uri: /a, upstream_id: u, plugins: {basic-auth: {}}}]`
	for changes, refused := range map[string]bool{
		toBasic: true,
		"-credential/ann/k -credential/ann/leaked " + route + "," + other: true,
		route + "," + other:              false,
		revocation + route + "," + other: false,
		"-credential/ann/k " + revocation + `routes: [{id: a, uri: /a, upstream_id: u, plugins: {key-auth: {header: x}}}, {id: n, uri: /n, upstream_id: u, plugins: {basic-auth: {}}}],` + other: false,
		"-consumer/ann " + route:                                false,
		"-credential/ann/k " + editB + "," + other:              false,
		strings.Replace(plannedObjects, "key: k", "key: k2", 1): false,
	} {
		h := withPlan(t, "25%:approve")
		before := h.current()
		if _, err := h.write(editorKey, "", changesOf(t, changes)); (err != nil) != refused || (refused && h.current() != before) {
			t.Errorf("%s: %v, and the stable side changed in %q", changes, err, keysIn(h.current().StableChanges(before)))
		}
	}
}

func TestCommit_WarnsOfARemovedGuard(t *testing.T) {
	h := withPlan(t, "")
	resp := h.commit(changesOf(t, `routes: [{id: a, uri: /a, upstream_id: u}]`)...)
	if got := fmt.Sprint(resp.GetWarnings()); !strings.Contains(got, "changes[0].put.route") || !strings.Contains(got, "is no longer restricted by key-auth") {
		t.Errorf("a commit: %s", got)
	}
	h.commit(changesOf(t, editA)...)
	back, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: resp.GetRevision()})
	if got := fmt.Sprint(err, back.GetWarnings()); !strings.Contains(got, "route/a") || !strings.Contains(got, "key-auth") {
		t.Errorf("a rollback: %s", got)
	}
}

// Each write gives its routes a description of its own. The model is which data planes may have had each.
func TestPlan_NewContentFirstReachesOnlyAFirstCohort(t *testing.T) {
	versions := func(view state.View) map[string]bool {
		all := map[string]bool{}
		for e := range view.All(musterv1.Kind_KIND_ROUTE) {
			all[e.Key.ID+" "+e.Resource.GetRoute().GetDesc()] = true
		}
		return all
	}
	h := withPlan(t, "25%:approve,50%:approve")
	initial, replaced := h.store.State(), 0
	rapid.Check(t, func(rt *rapid.T) {
		h.store.st = initial
		for step := range rapid.IntRange(5, 25).Draw(rt, "steps") {
			before := h.current()
			r := before.Rollout()
			finishes := false
			if what := rapid.IntRange(0, 9).Draw(rt, "what"); r != nil && what < 4 {
				action := []musterv1.RolloutAction{
					musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE, musterv1.RolloutAction_ROLLOUT_ACTION_ADVANCE,
					musterv1.RolloutAction_ROLLOUT_ACTION_FINISH, musterv1.RolloutAction_ROLLOUT_ACTION_REVERT,
				}[what]
				finishes = action == musterv1.RolloutAction_ROLLOUT_ACTION_FINISH && r.GetApproved()
				_ = h.svc.TransitionRollout(t.Context(), "g", &musterv1.RolloutTransition{Action: action, Id: r.GetId(), Step: r.GetStep(), Cohort: []string{"dp-0", "dp-1", "dp-2", "dp-3"}}, "")
			} else {
				var routes []string
				for _, id := range rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"x", "y", "z"}), 1, 2, rapid.ID).Draw(rt, "routes") {
					desc := fmt.Sprint("v", step)
					if e, found := before.Stable().View().Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id}); found && rapid.Bool().Draw(rt, "back") {
						desc = e.Resource.GetRoute().GetDesc()
					}
					routes = append(routes, fmt.Sprintf("{id: %s, uri: /%[1]s, upstream_id: u, desc: %s}", id, desc))
				}
				node := fmt.Sprintf("10.0.1.%d", step+1)
				text := fmt.Sprintf(`routes: [%s], consumers: [{username: bob, desc: %q}]`, strings.Join(routes, ","), node)
				_, _ = h.write(rapid.SampledFrom([]string{editorKey, editorKey, adminKey}).Draw(rt, "key"), "", changesOf(rt, text))
				if bob, _ := h.current().Stable().View().Get(resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: "bob"}); bob == nil || bob.Resource.GetConsumer().GetDesc() != node {
					rt.Fatal("a consumer's change has not reached the stable side")
				}
			}
			after := h.current()
			if stable := versions(after.Stable().View()); !finishes && !maps.Equal(stable, versions(before.Stable().View())) {
				rt.Fatalf("everybody got %v without a finish", stable)
			}
			known := versions(before.View())
			maps.Copy(known, versions(before.Stable().View()))
			isNew := slices.ContainsFunc(slices.Collect(maps.Keys(versions(after.View()))), func(version string) bool { return !known[version] })
			if now := after.Rollout(); isNew && (now.GetId() != after.Revision() || now.GetStep() != 0 || now.GetApproved() || len(now.GetCohort()) != 2) {
				rt.Fatalf("new content is in the rollout %v", now)
			} else if now.GetId() != r.GetId() && now.GetReplaces() != 0 {
				replaced++
			}
		}
	})
	if replaced < 20 {
		t.Errorf("only %d rollouts were replaced", replaced)
	}
}

func TestPlan_OfCodeOnlyTheEnvSkipsARunningRollout(t *testing.T) {
	const plan = "25%:approve"
	library := func(source, key string) []*musterv1.Change {
		return changesOf(t, fmt.Sprintf(`custom_plugins: [{id: keys, source: %q, env: {KEY: %s}}]`, source, key))
	}
	h := withPlan(t, plan)
	write := func(plan string, changes []*musterv1.Change) {
		t.Helper()
		if _, err := h.write(editorKey, plan, changes); err != nil {
			t.Fatal(err, violationsIn(err))
		}
	}
	write("none", library(`return {password = "old"}`, "old"))
	write("", changesOf(t, editA))
	write("", library(`return {password = "old"}`, "new"))
	if _, err := h.write(editorKey, "", library(`return {password = "new"}`, "new")); !strings.Contains(fmt.Sprint(err), "must be staged too") {
		t.Errorf("a changed source gives %v", err)
	}
	e, _ := h.current().Stable().View().Get(resource.CustomPluginKey("keys"))
	if p := e.Resource.GetCustomPlugin(); p.GetEnv()["KEY"] != "new" || !strings.Contains(p.GetSource(), "old") {
		t.Errorf("the stable side has %v", p)
	}
}
