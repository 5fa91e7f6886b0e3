package state

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// starting returns a transaction that starts a rollout of three steps; the second needs an approval.
func starting(changes ...*musterv1.Change) *musterv1.CommitCommand {
	c := commit("g", changes...)
	c.Rollout = &musterv1.RolloutTransition{Action: actionStart, Cohort: []string{"canary"}, Plan: &musterv1.RolloutPlan{
		Steps: []*musterv1.RolloutStep{{Percent: 5}, {Percent: 50, Approve: true}, {Percent: 100}},
	}}
	return c
}

// replacing is starting for a transaction that may replace the rollout that g has.
func replacing(g *Group, changes ...*musterv1.Change) *musterv1.CommitCommand {
	c := starting(changes...)
	c.Rollout.Id = g.Rollout().GetId()
	return c
}

// acting returns a transition of the rollout that g has.
func acting(g *Group, action musterv1.RolloutAction, changes ...*musterv1.Change) *musterv1.CommitCommand {
	c := commit("g", changes...)
	c.Rollout = &musterv1.RolloutTransition{Action: action, Id: g.Rollout().GetId(), Step: g.Rollout().GetStep()}
	return c
}

func TestRollout_RefusesWhatConflictsWithIt(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"}, commit("g", put(service("a", "")), put(service("b", "")), put(route("r", "a", ""))),
		starting(put(route("r", "b", "")), put(service("new", ""))))
	g := group(t, s, "g")
	outdated := acting(g, actionAbort)
	outdated.Rollout.Step++
	for want, c := range map[string]*musterv1.CommitCommand{
		`route "r" is staged in rollout 2`:                commit("g", put(route("r", "b", "x"))),
		`route "r" would be deleted with its service`:     commit("g", del("service/a")),
		`"new" does not exist`:                            commit("g", put(route("other", "new", ""))),
		`rollout 2 is still running`:                      starting(put(service("a", "x"))),
		`roll back to revision 1`:                         {Group: "g", RollbackTo: 2},
		`the level cannot change`:                         setLevel(3),
		`rollout 2 is at step 1, not rollout 2 at step 2`: outdated,
	} {
		if err := fails(t, s, c); !errors.As(err, new(*RolloutError)) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	if again := do(t, s, starting(put(route("r", "b", "")))); group(t, again, "g") != g {
		t.Error("repeating the change made a revision")
	}
	s = do(t, s, acting(g, actionAdvance))
	if err := fails(t, s, acting(group(t, s, "g"), actionAdvance)); !strings.Contains(err.Error(), "not approved") {
		t.Errorf("a step without its approval: %v", err)
	}
}

func TestRollout_AReplacementDropsANewObject(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"}, starting(put(service("a", "")), put(route("r", "a", "")), put(service("b", ""))))
	g := group(t, do(t, s, replacing(group(t, s, "g"), del("service/a"))), "g")
	if staged := g.Staged(); len(staged) != 1 || staged[0].Key.ID != "b" || g.Rollout().GetReplaces() != 1 {
		t.Errorf("the rollout is %v", g.Rollout())
	}
}

func TestRollout_ARollbackRestoresOnlyAFinishedCandidate(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"}, commit("g", put(service("a", ""))), starting(put(service("a", "x"))), commit("g", put(service("b", ""))))
	for action, refused := range map[musterv1.RolloutAction][]uint64{actionFinish: nil, actionAbort: {2, 3}, actionRevert: {2, 3}} {
		ended := do(t, s, acting(group(t, s, "g"), action), commit("g", put(service("c", ""))))
		for to := uint64(1); to <= 4; to++ {
			if _, result := ended.Apply(command(&musterv1.CommitCommand{Group: "g", RollbackTo: to})); (result.Err != nil) != slices.Contains(refused, to) {
				t.Errorf("after %v, a rollback to %d: %v", action, to, result.Err)
			}
		}
	}
}

// Without the revision that ended a rollout, its candidate would pass for ordinary content.
func TestRollout_AThinnedHistoryKeepsItsEnd(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g", Level: 4, HistoryLimit: 8}, by("ann", 0, commit("g", upstream("", 1))),
		by("bob", 100, starting(upstream("", 2), put(service("a", "")))))
	s = do(t, s, by("cy", 200, acting(group(t, s, "g"), actionAbort)))
	for i := range 6 {
		s = do(t, s, by("cy", 201+i, commit("g", put(service("b", itoa(i))))))
	}
	if _, result := s.Apply(command(&musterv1.CommitCommand{Group: "g", RollbackTo: 2})); result.Err == nil {
		t.Errorf("rolled back to the aborted candidate; the history has %s", keptRevisions(group(t, s, "g")))
	}
}

func TestRollout_AGroupIsNotEmptyWhileItsStableSideHasObjects(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"}, commit("g", put(service("a", ""))), starting(del("service/a")))
	if err := fails(t, s, &musterv1.DeleteGroupCommand{Id: "g"}); !errors.Is(err, ErrGroupNotEmpty) {
		t.Error(err)
	}
}

func TestRollout_AnEmergencyReportsWhatItDeletesAndWhoAsked(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"}, commit("g", put(service("a", ""))), starting(del("service/a")))
	s, result := s.Apply(command(acting(group(t, s, "g"), actionAbort, del("service/a"))))
	if got := results(result.Commit.GetChanges()); got != "deleted service/a" {
		t.Errorf("got %q, %v", got, result.Err)
	}
	if info, _ := group(t, s, "g").RevisionInfo(3); info.GetRollout().GetRollout().GetReason() != "requested by alice" {
		t.Errorf("the revision is %v", info)
	}
}

func TestRollout_AnEmergencyDeletesAServiceWithStagedRoutes(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"},
		commit("g", put(service("a", "")), put(service("b", "")), put(route("edited", "a", "")), put(route("moved", "a", "")), put(route("deleted", "a", ""))),
		starting(put(route("edited", "a", "x")), put(route("moved", "b", "")), del("route/deleted"), put(route("new", "a", ""))))
	s = do(t, s, acting(group(t, s, "g"), actionAbort, del("service/a")))
	if left := slices.Collect(maps.Keys(contentOf(group(t, s, "g").View()))); !slices.Equal(left, []string{"service/b"}) {
		t.Errorf("the group has %q", left)
	}
}

func TestRollout_AnAbortKeepsARenewedCertificate(t *testing.T) {
	certificate := func(id, cert string, snis ...string) *musterv1.Change {
		r := ssl(id, "server")
		r.GetSsl().Cert, r.GetSsl().Snis = cert, snis
		return put(r)
	}
	s := do(t, New(), &musterv1.Group{Id: "g"}, commit("g", certificate("renewed", "old", "a.test"), certificate("renamed", "old", "b.test")),
		starting(certificate("renewed", "new", "a.test"), certificate("renamed", "new", "c.test")))
	g := group(t, s, "g")
	for _, view := range []View{g.Stable().View(), group(t, do(t, s, acting(g, actionAbort)), "g").View()} {
		for key, want := range map[string]string{"ssl/renewed": "new", "ssl/renamed": "old"} {
			if e, _ := view.Get(key2(key)); e.Resource.GetSsl().GetCert() != want {
				t.Errorf("%s has the %s certificate", key, e.Resource.GetSsl().GetCert())
			}
		}
	}
}

func TestRollout_KeepsControllersOut(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g", Type: "api7_ingress_controller"}, starting(put(service("a", ""))))
	for by, allowed := range map[string]bool{"": true, ManagedManually: true, "controller": false} {
		if _, result := s.changeGroup(&musterv1.Group{Id: "g", ManagedBy: &by}, []string{FieldManagedBy}, at(0)); (result.Err == nil) != allowed {
			t.Errorf("managed by %q: %v", by, result.Err)
		}
	}
}

func TestRollout_RotatesSecretsThatOnlyTheStableSideUses(t *testing.T) {
	const old, next = "$secret://vault/1/old/key", "$secret://vault/1/next/key"
	using := func(ref string) *musterv1.Change {
		r := route("r", "", "")
		r.GetRoute().Plugins = map[string]*structpb.Struct{"openid-connect": {Fields: map[string]*structpb.Value{"client_secret": structpb.NewStringValue(ref)}}}
		return put(r)
	}
	with := func(c *musterv1.CommitCommand, ref, secret string) *musterv1.CommitCommand {
		c.Secrets = map[string]string{ref: secret}
		return c
	}
	served := func(g *Group) string {
		e, _ := g.View().Get(key2("route/r"))
		return e.Served().GetRoute().GetPlugins()["openid-connect"].GetFields()["client_secret"].GetStringValue()
	}
	s := do(t, New(), &musterv1.Group{Id: "g"}, with(commit("g", using(old)), old, "one"), with(starting(using(next)), next, "two"), with(commit("g"), old, "rotated"))
	s, err := Restore(s.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	g := group(t, s, "g")
	if served(g) != "two" || served(g.Stable()) != "rotated" || g.Revision() != 3 {
		t.Errorf("at revision %d the candidate has %q and the stable side %q", g.Revision(), served(g), served(g.Stable()))
	}
	if got := served(group(t, do(t, s, acting(g, actionAbort)), "g")); got != "rotated" {
		t.Errorf("after the abort the secret is %q", got)
	}
}

func isUrgent(key string) bool {
	return strings.HasPrefix(key, "consumer/") || strings.HasPrefix(key, "credential/")
}

// only returns the content at the keys for which keep is true.
func (c content) only(keep func(string) bool) content {
	c = maps.Clone(c)
	maps.DeleteFunc(c, func(key, _ string) bool { return !keep(key) })
	return c
}

func drawRolloutCommand(t *rapid.T, g *Group) *musterv1.CommitCommand {
	changes := rapid.SliceOfN(rapid.Custom(drawChange), 1, 3)
	switch rapid.IntRange(0, 9).Draw(t, "what") {
	case 0, 1:
		return starting(changes.Draw(t, "staged")...)
	case 6:
		return replacing(g, changes.Draw(t, "replacement")...)
	case 2, 3, 4:
		c := acting(g, musterv1.RolloutAction(rapid.Int32Range(int32(actionAdvance), int32(actionRevert)).Draw(t, "action")))
		c.Rollout.Cohort = rapid.SliceOfN(rapid.SampledFrom([]string{"x", "y", "z"}), 0, 2).Draw(t, "cohort")
		return c
	case 5:
		if rapid.Bool().Draw(t, "rollback") {
			return &musterv1.CommitCommand{Group: "g", RollbackTo: max(1, g.Revision()/2)}
		}
		return acting(g, actionAbort, changes.Draw(t, "now")...)
	}
	return commit("g", changes.Draw(t, "changes")...)
}

// checkSides checks what one accepted command did to the two sides.
func checkSides(t *rapid.T, before, after *Group, c *musterv1.CommitCommand) {
	wasCandidate, wasStable := contentOf(before.View()), contentOf(before.Stable().View())
	candidate, stable := contentOf(after.View()), contentOf(after.Stable().View())
	staged := func(key string) bool {
		return slices.ContainsFunc(after.Staged(), func(c Change) bool { return c.Key.String() == key && !isUrgent(key) })
	}
	unstaged := func(key string) bool { return !staged(key) }
	action, now := c.GetRollout().GetAction(), after.Rollout()
	replaced := action == actionStart && before.Rollout() != nil && now.GetId() != before.Rollout().GetId()
	switch {
	case replaced && now != nil && (now.GetStep() != 0 || now.GetApproved() || !slices.Equal(now.GetCohort(), []string{"canary"})):
		t.Fatalf("new content does not begin at a first step: %v", now)
	case replaced && after.unfinishedAt(before.Revision()) != before.Rollout().GetId():
		t.Fatal("the history does not tell that the replaced rollout has ended")
	case !maps.Equal(candidate.only(unstaged), stable.only(unstaged)):
		t.Fatalf("the sides differ in more than the staged objects: %v and %v", candidate, stable)
	case !maps.Equal(stable.only(staged), wasStable.only(staged)):
		t.Fatalf("a staged object changed on the stable side: %v, then %v", wasStable, stable)
	case before.Rollout() != nil && !replaced && !maps.Equal(candidate.only(staged), wasCandidate.only(staged)):
		t.Fatalf("a staged object changed: %v, then %v", wasCandidate, candidate)
	case action == actionStart && (before.Rollout() == nil || replaced) && !maps.Equal(stable.only(func(k string) bool { return !isUrgent(k) }), wasStable.only(func(k string) bool { return !isUrgent(k) })):
		t.Fatalf("the start changed the stable side: %v, then %v", wasStable, stable)
	case (action >= actionFinish || c.GetRollbackTo() != 0) && after.Rollout() != nil:
		t.Fatal("the rollout did not end")
	case action == actionFinish && !maps.Equal(candidate, wasCandidate), action >= actionAbort && len(c.GetChanges()) == 0 && !maps.Equal(candidate, wasStable):
		t.Fatalf("%v left %v, from the candidate %v and the stable side %v", action, candidate, wasCandidate, wasStable)
	case after != before && after.Revision() != before.Revision()+1:
		t.Fatalf("revision %d follows %d", after.Revision(), before.Revision())
	}
	for _, id := range before.Rollout().GetCohort() {
		if now != nil && !replaced && !slices.Contains(now.GetCohort(), id) {
			t.Fatalf("%s left the cohort", id)
		}
	}
}

func TestRollout_KeepsItsInvariantsInAnyOrder(t *testing.T) {
	var first, second Digester
	rapid.Check(t, func(t *rapid.T) {
		s := do(discard{}, New(), &musterv1.Group{Id: "g", HistoryLimit: 6, Level: rapid.Uint32Range(2, 5).Draw(t, "level")},
			commit("g", put(service("a", "")), put(service("b", "")), put(route("a", "a", "")), put(consumer("a")), put(credential("a", "k1"))))
		restored := s // a second server, which starts over from snapshots
		for range rapid.IntRange(10, 60).Draw(t, "steps") {
			before, _ := s.Group("g")
			c := drawRolloutCommand(t, before)
			next, result := s.Apply(command(c))
			restored, _ = restored.Apply(command(c))
			after, _ := next.Group("g")
			s = next
			if result.Err == nil {
				checkSides(t, before, after, c)
			}
			if after.Rollout() != nil {
				if _, err := Preview(after, acting(after, actionAbort), "", at(0)); err != nil {
					t.Fatalf("the rollout cannot be aborted: %v", err)
				}
			}
			if rapid.IntRange(0, 4).Draw(t, "restart") == 0 {
				var err error
				if restored, err = Restore(restored.Snapshot()); err != nil {
					t.Fatal(err)
				}
			}
			if !bytes.Equal(encoded(t, s), encoded(t, restored)) || first.Of(s) != second.Of(restored) {
				t.Fatal("a server that restored a snapshot differs from one that did not")
			}
		}
	})
}

// drawWithSecret returns a change of an upstream, of a route that refers to one and to a secret, or of a consumer.
func drawWithSecret(t *rapid.T) *musterv1.Change {
	ids := rapid.SampledFrom([]string{"a", "b"})
	id := ids.Draw(t, "id")
	var r *musterv1.Resource
	switch rapid.IntRange(0, 4).Draw(t, "kind") {
	case 0:
		r = &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: id, Desc: ids.Draw(t, "desc")}}}
	case 1:
		r = consumer(id)
	case 2:
		r = credential(id, "k")
	default:
		r = route(id, "", "")
		r.GetRoute().UpstreamId = rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "upstream")
		ref := structpb.NewStringValue("$env://" + ids.Draw(t, "secret"))
		r.GetRoute().Plugins = map[string]*structpb.Struct{"openid-connect": {Fields: map[string]*structpb.Value{"client_secret": ref}}}
	}
	if rapid.IntRange(0, 2).Draw(t, "delete") == 0 {
		return del(resource.KeyOf(r).String())
	}
	return put(r)
}

// The model is what a secret manager holds, and which consumers and credentials were last written.
func TestRollout_NeverDelaysOrUndoesWhatIsUrgent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := do(discard{}, New(), &musterv1.Group{Id: "g", HistoryLimit: 4, Level: 4})
		manager, urgent := map[string]string{"$env://a": "first", "$env://b": "first"}, content{}
		for step := range rapid.IntRange(10, 60).Draw(t, "steps") {
			g, _ := s.Group("g")
			changes := rapid.SliceOfN(rapid.Custom(drawWithSecret), 1, 3).Draw(t, "changes")
			c, mustSucceed := commit("g", changes...), false
			switch ref := "$env://" + rapid.SampledFrom([]string{"a", "b"}).Draw(t, "ref"); rapid.IntRange(0, 9).Draw(t, "what") {
			case 0:
				c = starting(changes...)
			case 1, 8:
				c = replacing(g, changes...)
			case 2:
				c, mustSucceed = acting(g, rapid.SampledFrom([]musterv1.RolloutAction{actionFinish, actionAbort, actionRevert}).Draw(t, "end")), g.Rollout() != nil
			case 3:
				c = acting(g, actionAbort, changes...)
			case 4:
				manager[ref] = itoa(step)
				c, mustSucceed = &musterv1.CommitCommand{Group: "g", Secrets: map[string]string{ref: manager[ref]}}, true
			case 5:
				manager[ref] = tombstone
				c, mustSucceed = &musterv1.CommitCommand{Group: "g", DeletedSecrets: []string{ref}}, true
			case 6:
				if len(urgent) > 0 {
					c, mustSucceed = commit("g", del(rapid.SampledFrom(slices.Sorted(maps.Keys(urgent))).Draw(t, "revoked"))), true
				}
			case 7: // a restore
				restored, err := Restore(s.Snapshot())
				if err != nil {
					t.Fatal(err)
				}
				s = restored.WithEpoch(g.Epoch() + 1)
			}
			if c.Secrets == nil {
				c.Secrets = map[string]string{}
			}
			for _, change := range c.GetChanges() { // the leader looks up the secrets of a transaction
				for _, ref := range resource.SecretRefs(change.GetPut()) {
					if manager[ref] == tombstone {
						c.DeletedSecrets = append(c.DeletedSecrets, ref)
					} else {
						c.Secrets[ref] = manager[ref]
					}
				}
			}
			next, result := s.Apply(command(c))
			s = next
			if mustSucceed && result.Err != nil {
				t.Fatalf("%v was refused: %v", c, result.Err)
			}
			for _, change := range c.GetChanges() {
				if key := resource.KeyOf(change.GetPut()).String(); result.Err == nil && isUrgent(key) {
					urgent[key] = ""
				} else if key := resource.KeyFromProto(change.GetDelete()).String(); result.Err == nil && isUrgent(key) {
					children := "credential/" + strings.TrimPrefix(key, "consumer/") + "/"
					maps.DeleteFunc(urgent, func(k, _ string) bool { return k == key || strings.HasPrefix(k, children) })
				}
			}
			g, _ = s.Group("g")
			for side, view := range map[string]View{"candidate": g.View(), "stable side": g.Stable().View()} {
				if has := contentOf(view).only(isUrgent); !maps.Equal(has, urgent) {
					t.Fatalf("the %s has %v, want %v", side, has, urgent)
				}
				for e := range view.Entries() {
					for _, ref := range resource.SecretRefs(e.Resource) {
						served := e.Served().GetRoute().GetPlugins()["openid-connect"].GetFields()["client_secret"].GetStringValue()
						if cmp.Or(served, tombstone) != manager[ref] {
							t.Fatalf("the %s serves %s with %q, want %q", side, e.Key, served, manager[ref])
						}
					}
				}
			}
		}
	})
}
