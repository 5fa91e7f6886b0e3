package server

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/upgrade"
)

// oldGroup stores a group of level 6, as the previous release could.
func (n *node) oldGroup(id string) *musterv1.Group {
	n.t.Helper()
	group := &musterv1.Group{Id: id, Level: 6}
	n.store(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: group}})
	n.store(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: id, Changes: []*musterv1.Change{put(serviceOf("pay", 80))}}}})
	return group
}

// acceptedOldGroup stores such a group, which accepts the upgrade.
func (n *node) acceptedOldGroup(id string) {
	n.t.Helper()
	n.store(&musterv1.Command{Command: &musterv1.Command_ChangeGroup{ChangeGroup: upgrade.Accepting(n.oldGroup(id))}})
}

func (n *node) store(cmd *musterv1.Command) {
	n.t.Helper()
	cmd.Time = timestamppb.Now()
	if result, err := n.srv.store.Apply(n.t.Context(), cmd); err != nil || result.Err != nil {
		n.t.Fatal(err, result.Err)
	}
}

// The first leader hangs after one raise, and loses the lead. It wakes up with a list of groups that its successor has raised.
func TestRaiseGroups_TheNextLeaderFinishesAndNoGroupIsRaisedTwice(t *testing.T) {
	t.Parallel()
	const groups = 10
	hanging, woken := make(chan struct{}), make(chan struct{})
	wake := sync.OnceFunc(func() { close(woken) })
	defer wake()
	hang := sync.OnceFunc(func() {
		close(hanging)
		<-woken
	})
	hangAtRaise := func(_ []string, a slog.Attr) slog.Attr {
		switch text := a.Value.String(); {
		case strings.HasPrefix(text, "upgraded a group"):
			hang()
		case strings.HasPrefix(text, "cannot upgrade a group"):
			t.Errorf("the first leader logs %q", text)
		}
		return a
	}
	c := startTrio(t, func(cfg *Config) {
		if cfg.Bootstrap {
			cfg.Logger = slog.New(slog.NewTextHandler(testWriter{t}, &slog.HandlerOptions{ReplaceAttr: hangAtRaise}))
		}
	})
	first := c.nodes[0]
	oldAt := func(n *node) int {
		return len(slices.DeleteFunc(slices.Collect(n.srv.State().Groups()), func(g *state.Group) bool { return !upgrade.IsOld(g) }))
	}
	for i := range groups {
		first.acceptedOldGroup(fmt.Sprint("g", i))
	}
	<-hanging
	if old := oldAt(first); old != groups-1 {
		t.Fatalf("%d groups are old when the leader hangs", old)
	}

	if err := first.srv.store.TransferLeader(t.Context(), c.cfgs[1].ServerID); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the other groups are raised", func() bool { return oldAt(first) == 0 })
	wake()
	if err := first.stop(); err != nil {
		t.Fatal(err)
	}

	for _, n := range c.nodes[1:] {
		for i := range groups {
			id := fmt.Sprint("g", i)
			testwait.Until(t, id+" is published", func() bool {
				served, _ := n.srv.pub.Current(id)
				return served != nil && served.Revision() >= 2
			})
			if err := n.srv.store.ReadIndex(t.Context()); err != nil {
				t.Fatal(err)
			}
			if g, _ := n.srv.State().Group(id); g.Revision() != 2 || !upgrade.Marked(g) {
				t.Errorf("%s has %v at revision %d", n.srv.cfg.ServerID, g.Meta(), g.Revision())
			}
		}
	}
}

func TestGetRollout_SaysThatItsGroupIsWithheld(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	group := n.oldGroup("old")
	commit := &musterv1.CommitCommand{Group: "old", Changes: []*musterv1.Change{put(serviceOf("pay", 81))}}
	commit.Rollout = &musterv1.RolloutTransition{
		Action: musterv1.RolloutAction_ROLLOUT_ACTION_START,
		Plan:   &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{Percent: 100, Approve: true}}},
	}
	n.store(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
	shows := func(withheld bool) func() bool {
		return func() bool {
			resp, err := n.srv.admin.GetRollout(n.ctx(), &musterv1.GetRolloutRequest{Group: "old"})
			p := resp.GetProgress()
			return err == nil && len(p.GetChanges()) == 1 && strings.Contains(p.GetStatus(), "withheld: the upgrade to 0.8") == withheld
		}
	}
	testwait.Until(t, "the progress names the upgrade", shows(true))
	n.store(&musterv1.Command{Command: &musterv1.Command_ChangeGroup{ChangeGroup: upgrade.Accepting(group)}})
	testwait.Until(t, "the rollout goes on", shows(false))
}
