package state

import (
	"bytes"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// reloaded returns the state as a server reads it from its snapshot.
func reloaded(t *testing.T, s *State) *State {
	t.Helper()
	again, err := RestoreEncoded(s.Encoded())
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(encoded(t, s), encoded(t, again)) {
		t.Fatal("the state differs after a snapshot")
	}
	return again
}

func TestNextRevision_DoesNotRepeatAfterARestore(t *testing.T) {
	change := func(desc string) *musterv1.CommitCommand { return commit("g", put(service("a", desc))) }
	newest := uint32(5)
	for name, c := range map[string]struct {
		level        uint32
		saved, later []any
		epoch, want  uint64
	}{
		"no restore":           {newest, []any{change("a")}, []any{change("b")}, 1, 2},
		"a restore":            {newest, []any{change("a")}, []any{change("b")}, 2, 1_000_002},
		"the revision after":   {newest, []any{change("a")}, []any{change("b"), change("c")}, 2, 1_000_003},
		"the same backup anew": {newest, []any{change("a")}, []any{change("b")}, 3, 2_000_002},
		"an empty group":       {newest, nil, []any{change("b")}, 2, 1_000_001},
		"a huge epoch":         {newest, []any{change("a")}, []any{change("b")}, 1 << 48, 710_655_000_002},
		"no change":            {newest, []any{change("a")}, []any{change("a")}, 2, 1},
		"a group of level 4":   {4, []any{change("a")}, []any{change("b")}, 2, 2},
		"lowering to level 3":  {newest, []any{change("a")}, []any{setLevel(3)}, 2, 2},
		"lowering afterwards":  {newest, []any{change("a")}, []any{change("b"), setLevel(3)}, 2, 1_000_003},
	} {
		t.Run(name, func(t *testing.T) {
			s := do(t, do(t, New(), &musterv1.Group{Id: "g", Level: c.level}), c.saved...).WithEpoch(c.epoch)
			s = do(t, s, c.later...)
			a, b := group(t, s, "g"), group(t, reloaded(t, s), "g")
			if a.Revision() != c.want || a.Oldest() != b.Oldest() || b.NextRevision() != a.NextRevision() {
				t.Errorf("r%d, want r%d; the oldest is r%d, and r%d after a snapshot", a.Revision(), c.want, a.Oldest(), b.Oldest())
			}
		})
	}
}

func TestNextRevision_KeepsTheHistoryAcrossTheGap(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g", Level: 5, HistoryLimit: 6}, commit("g", put(service("a", "saved")))).WithEpoch(2)
	s = do(t, s, commit("g", put(service("a", "new"))))
	if _, found := group(t, s, "g").At(2); found {
		t.Error("a skipped revision has content")
	}
	if g := group(t, s, "g"); !g.Skipped(2) || g.Skipped(1) || g.Skipped(g.Revision()) || RevisionsBetween(1, g.Revision()) != 0 {
		t.Error("the skipped numbers count as revisions")
	}
	for _, s := range []*State{s, reloaded(t, s)} {
		back := group(t, do(t, s, &musterv1.CommitCommand{Group: "g", RollbackTo: 1}), "g")
		if got := descAt(t, back, back.Revision()); got != "saved" {
			t.Errorf("the rollback gives %q", got)
		}
	}
	for i := range 10 {
		s = do(t, s, commit("g", put(service("a", itoa(i)))))
		if a, b := group(t, s, "g"), group(t, reloaded(t, s), "g"); a.Oldest() != b.Oldest() {
			t.Errorf("the oldest is r%d, and r%d after a snapshot", a.Oldest(), b.Oldest())
		}
	}
}

func TestDeleteGroup_BoundsTheTombstones(t *testing.T) {
	for l, want := range map[uint32]int{4: maxTombstones + 13, 5: maxTombstones} {
		s := New()
		tombstones := s.tombstones.Txn()
		for i := range maxTombstones + 3 {
			tombstones.Insert([]byte("old-"+itoa(i)), 1)
		}
		s.tombstones = tombstones.Commit()
		for i := range 10 {
			id := "review-" + itoa(i)
			s = do(t, s, &musterv1.Group{Id: id, Level: l}, commit(id, put(service("a", ""))), &musterv1.DeleteGroupCommand{Id: id, Force: true})
		}
		if s.tombstones.Len() != want {
			t.Errorf("level %d: %d tombstones, want %d", l, s.tombstones.Len(), want)
		}
		if g := group(t, do(t, s, &musterv1.Group{Id: "review-9"}), "review-9"); g.Revision() != 2 {
			t.Errorf("level %d: the successor of the last group begins at r%d", l, g.Revision())
		}
	}
}
