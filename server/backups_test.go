package server

import (
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/raftstore/state"
)

func TestBackupSeries_DiffersForWhatMustNotReplaceABackup(t *testing.T) {
	t.Parallel()
	n := startTrio(t).nodes[0]
	with := func(group string) *state.State {
		n.group(group)
		testwait.Until(t, "the server has the group", func() bool { _, ok := n.srv.store.State().Group(group); return ok })
		return n.srv.store.State()
	}
	empty, st := n.srv.store.State(), with("shop")
	series := backupSeries(st, "age1a")
	for name, other := range map[string]string{
		"a rebuilt cluster": backupSeries(empty, "age1a"),
		"a restored copy":   backupSeries(st.WithEpoch(st.Epoch()+1), "age1a"),
		"another recipient": backupSeries(st, "age1b"),
	} {
		if other == series {
			t.Errorf("%s has the same series", name)
		}
	}
	if backupSeries(with("another"), "age1a") != series {
		t.Error("a new group starts a new series")
	}
}
