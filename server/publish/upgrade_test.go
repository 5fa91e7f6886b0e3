package publish

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/upgrade"
)

func createOld(id string) *musterv1.Command {
	cmd := createGroup(id, 0)
	cmd.GetCreateGroup().UpgradedTo = 0
	cmd.GetCreateGroup().Level = 6
	return cmd
}

func accept(id string) *musterv1.Command {
	return &musterv1.Command{Command: &musterv1.Command_ChangeGroup{ChangeGroup: upgrade.Accepting(&musterv1.Group{Id: id})}}
}

func (p *harness) awaiting(want ...string) {
	p.t.Helper()
	testwait.Until(p.t, "the expected groups await the upgrade", func() bool { return slices.Equal(p.pub.AwaitingUpgrade(), want) })
}

func TestPublish_WithholdsAnOldGroupUntilItIsAccepted(t *testing.T) {
	p := newHarness(t)
	managed := createOld("managed")
	managed.GetCreateGroup().Type, managed.GetCreateGroup().ManagedBy = state.TypeIngressController, new("controller")
	p.apply(createOld("old"), commit("old", put(serviceOf("a", 1))), createOld("gone"), managed, createGroup("new", 0))
	p.run()
	p.ready()
	p.snap("new", 1, 0)
	p.pub.WaitReady(t.Context())
	for _, id := range []string{"old", "gone", "managed"} {
		if r := p.pub.Report(id); p.pub.Compiled(id) != nil || !strings.Contains(p.pub.Withheld(id), "has level 6") || r.GetWithheld() == "" || len(r.GetUpgradeChanges()) != 1 {
			t.Errorf("%s is withheld for %q, with the report %v", id, p.pub.Withheld(id), r)
		}
	}
	p.awaiting("gone", "old")
	if got := p.metric("muster_compile_faults"); got != 1 { // the first series is that of gone
		t.Errorf("muster_compile_faults is %v, so no alert fires", got)
	}

	p.apply(accept("old"), deleteGroup("gone"))
	if got := clusters(p.snap("old", 1, 1)); got != "service/a" || p.pub.Withheld("old") != "" {
		t.Errorf("with the label it has %q, and is withheld for %q", got, p.pub.Withheld("old"))
	}
	p.awaiting()
}

// Status must not call a group unchanged only because the publisher has yet to reach it.
func TestUnreportedChanges_LastUntilTheGroupIsWithheld(t *testing.T) {
	p := newHarness(t)
	p.apply(createOld("old"), commit("old", put(serviceOf("a", 1))))
	g, _ := p.pub.cfg.Store.State().Group("old")
	if changes := p.pub.UnreportedChanges(g); !changes.Withhold(g) {
		t.Errorf("before the publisher runs: %v", changes)
	}
	p.run()
	p.ready()
	testwait.Until(t, "the group is withheld", func() bool { return p.pub.Withheld("old") != "" })
	if changes := p.pub.UnreportedChanges(g); len(changes) > 0 {
		t.Errorf("after its report: %v", changes)
	}
}

func TestPublish_ChecksEachRevisionOfAnAcceptedGroup(t *testing.T) {
	p := newHarness(t)
	p.apply(createOld("g"), accept("g"), commit("g", put(serviceOf("a", 1))))
	p.run()
	p.ready()
	p.snap("g", 1, 1)

	masked := serviceOf("a", 2)
	config, err := structpb.NewStruct(map[string]any{"phase": "body_filter", "functions": []any{`return function() ngx.arg[1] = ngx.arg[1]:gsub("%d+", "x") end`}})
	if err != nil {
		t.Fatal(err)
	}
	masked.GetService().Plugins = map[string]*structpb.Struct{"serverless-post-function": config}
	p.apply(commit("g", put(masked)))
	p.awaiting("g")
	if served, _ := p.pub.Current("g"); served.Revision() != 1 {
		t.Errorf("revision %d is served", served.Revision())
	}
	p.apply(commit("g", put(serviceOf("a", 3))))
	p.snap("g", 1, 3)
	p.awaiting()
}

func TestPublish_FollowsTheRemovalOfTheLabel(t *testing.T) {
	p := newHarness(t)
	p.apply(createOld("g"), accept("g"), commit("g", put(serviceOf("a", 1))))
	p.run()
	p.ready()
	p.snap("g", 1, 1)

	removal := accept("g")
	removal.GetChangeGroup().GetGroup().Labels = nil
	p.apply(removal)
	p.awaiting("g")
	testwait.Until(t, "the group is withheld", func() bool { return p.pub.Withheld("g") != "" })
	p.apply(accept("g"))
	p.awaiting()
	testwait.Until(t, "the group is served", func() bool { return p.pub.Withheld("g") == "" })
}

// Otherwise the status would lack the group's data planes, and a wait for them would succeed.
func TestPublish_TheFleetKnowsAGroupThatWasNeverServed(t *testing.T) {
	p := newHarness(t)
	p.apply(createOld("g"), commit("g", put(serviceOf("a", 1))))
	p.run()
	p.ready()
	p.mu.Lock()
	defer p.mu.Unlock()
	if want := []fleet.Version{{Epoch: 1, Revision: 1}}; !slices.Equal(p.published, want) {
		t.Errorf("the fleet has %v, want %v", p.published, want)
	}
}

func TestPublish_AWithheldGroupDoesNotServeTheOneThatItReplaced(t *testing.T) {
	p := newHarness(t)
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("replaced", 1))))
	p.run()
	p.ready()
	p.snap("g", 1, 1)

	restored := state.New()
	for _, cmd := range []*musterv1.Command{createOld("g"), commit("g", put(serviceOf("a", 1)))} {
		cmd.Time = timestamppb.New(time.Unix(2, 0))
		restored, _ = restored.Apply(cmd)
	}
	p.store.set(func(m *memoryStore) { m.st = restored })
	testwait.Until(t, "nothing is served", func() bool { return p.pub.hub.Current("g", "") == nil && p.pub.Withheld("g") != "" })
	p.awaiting("g")
}
