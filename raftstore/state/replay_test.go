package state

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func setLevel(l uint32) *musterv1.CommitCommand { return &musterv1.CommitCommand{Group: "g", Level: l} }

func TestCommit_LevelIsARevision(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"}, commit("g", put(service("s", ""))))
	for _, step := range []struct {
		command  *musterv1.CommitCommand
		level    uint32
		revision uint64
	}{
		{setLevel(2), 2, 1},
		{setLevel(3), 3, 2},
		{setLevel(3), 3, 2},
		{commit("g", put(service("t", ""))), 3, 3},
		{&musterv1.CommitCommand{Group: "g", RollbackTo: 1}, 3, 4},
		{setLevel(2), 2, 5},
	} {
		s = do(t, s, step.command)
		restored, err := RestoreEncoded(s.Encoded())
		if err != nil {
			t.Fatal(err)
		}
		for _, g := range []*Group{group(t, s, "g"), group(t, restored, "g")} {
			if g.Level() != step.level || g.Revision() != step.revision {
				t.Fatalf("after %v: level %d at r%d, want level %d at r%d", step.command, g.Level(), g.Revision(), step.level, step.revision)
			}
		}
	}
	for _, command := range []any{setLevel(1), setLevel(GroupLevel + 1), &musterv1.Group{Id: "h", Level: GroupLevel + 1}} {
		if err := fails(t, s, command); !errors.Is(err, ErrInvalid) {
			t.Errorf("%v: %v", command, err)
		}
	}
}

func TestCommit_AnUpgradeRaisesBothSidesOfARollout(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g", Level: 4}, commit("g", put(service("s", "stable"))), starting(put(service("s", "candidate"))))
	s = do(t, s, acting(group(t, s, "g"), actionPause))
	before := group(t, s, "g")
	raise := setLevel(GroupLevel)
	if _, refused := errors.AsType[*RolloutError](fails(t, s, raise)); !refused {
		t.Error("a raise as 0.7 wrote it was applied")
	}
	raise.UpgradedTo = 8
	s = do(t, s, raise).Needing(8)
	restored, err := RestoreEncoded(s.Encoded())
	if err != nil {
		t.Fatal(err)
	}
	for _, st := range []*State{s, restored} {
		g := group(t, st, "g")
		if g.Level() != GroupLevel || g.Stable().Level() != GroupLevel || g.Meta().GetUpgradedTo() != 8 || g.Revision() != before.Revision()+1 || st.Release() != 8 {
			t.Errorf("the group is %v, and its stable side has level %d", g.Meta(), g.Stable().Level())
		}
		if stable, _ := g.Stable().View().Get(key2("service/s")); !proto.Equal(g.Rollout(), before.Rollout()) || stable.Resource.GetService().GetDesc() != "stable" {
			t.Errorf("the rollout is %v, and the stable side has %v", g.Rollout(), stable.Resource)
		}
	}
	if later := group(t, do(t, s, acting(before, actionAbort)), "g"); later.Meta().GetUpgradedTo() != 8 || later.Level() != GroupLevel {
		t.Errorf("after an abort the group is %v", later.Meta())
	}
}

// 0.7 stores a field of a new group that it does not know.
func TestRestore_AMarkInAnOlderFormatDoesNotCount(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"}, &musterv1.CommitCommand{Group: "g", Level: GroupLevel, UpgradedTo: 8})
	restored, err := RestoreEncoded(s.Encoded())
	if err != nil || group(t, restored, "g").Meta().GetUpgradedTo() != 0 {
		t.Errorf("it counts: %v", err)
	}
}

func TestRestore_DistinguishesNewerFromDamaged(t *testing.T) {
	header := func(format uint32) []byte {
		data, _ := proto.Marshal(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Header{Header: &musterv1.SnapshotHeader{Format: format, Epoch: 1}}})
		return data
	}
	unknown := protowire.AppendBytes(protowire.AppendTag(nil, 999, protowire.BytesType), []byte("x"))
	for name, c := range map[string]struct {
		records       [][]byte
		intact, newer bool
	}{
		"a later format":                      {[][]byte{header(formatOf(release.Current) + 1)}, true, true},
		"an unknown record":                   {[][]byte{header(1), unknown, unknown}, true, true},
		"an unknown record, a wrong checksum": {[][]byte{header(1), unknown}, false, false},
		"a record that does not decode":       {[][]byte{header(1), {0xff}}, true, false},
	} {
		sum := newChecksum()
		for _, r := range c.records {
			sum.add(r)
		}
		if !c.intact {
			sum.hash.Write([]byte{0})
		}
		trailer, _ := proto.Marshal(sum.trailer())
		_, err := RestoreEncoded(func(yield func([]byte, error) bool) {
			for _, r := range append(c.records, trailer) {
				if !yield(r, nil) {
					return
				}
			}
		})
		if !errors.Is(err, ErrSnapshot) || errors.Is(err, ErrNewer) != c.newer {
			t.Errorf("%s: %v, want newer: %t", name, err, c.newer)
		}
	}
}

func TestCommit_KeyShardsStayUntilTheLevelIsLowered(t *testing.T) {
	keep := func(id string) *musterv1.CommitCommand {
		c := commit("g", put(consumer(id)))
		c.KeyShards = true
		return c
	}
	s, before := New(), View{}
	for _, step := range []struct {
		name    string
		command any
		want    bool
	}{
		{"a new group", &musterv1.Group{Id: "g", KeyShards: new(true)}, false},
		{"set at level 2", keep("a"), false},
		{"the level raised", setLevel(4), false},
		{"set at level 4", keep("b"), true},
		{"another commit", commit("g", del("consumer/b")), true},
		{"a rollback", &musterv1.CommitCommand{Group: "g", RollbackTo: 3}, true},
		{"the level lowered", setLevel(3), false},
	} {
		s = do(t, s, step.command)
		restored, err := RestoreEncoded(s.Encoded())
		if err != nil {
			t.Fatal(err)
		}
		if got, after := group(t, s, "g").View().KeyShards(), group(t, restored, "g").View().KeyShards(); got != step.want || after != step.want {
			t.Errorf("%s: KeyShards = %t, from a snapshot %t, want %t", step.name, got, after, step.want)
		}
		// The publisher compares views to find out whether it can use the history.
		g := group(t, s, "g")
		if v, _ := g.At(g.Revision()); g.Revision() > 0 && v != g.View() {
			t.Errorf("%s: At differs from View", step.name)
		}
		if v, _ := g.At(g.Revision() - 1); step.want && before.KeyShards() && v != before {
			t.Errorf("%s: At differs from the previous View", step.name)
		}
		before = g.View()
	}
}
