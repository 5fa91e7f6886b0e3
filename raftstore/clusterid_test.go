package raftstore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func groupAt(id string, l uint32) *musterv1.Command {
	cmd := createGroup(id)
	cmd.GetCreateGroup().Level = l
	return cmd
}

func setLevel(group string, l uint32) *musterv1.Command {
	return &musterv1.Command{Author: "test", Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: group, Level: l}}}
}

func saveBackup(t *testing.T, s *Store) *bytes.Buffer {
	t.Helper()
	var file bytes.Buffer
	if _, err := s.SaveSnapshot(testCtx(t), &file); err != nil {
		t.Fatal(err)
	}
	return &file
}

func TestClusterID_ComesWithTheFirstGroupAndStaysOutOfBackups(t *testing.T) {
	parallel(t)
	s, _ := one(t, t.TempDir())
	mustApply(t, s, groupAt("g", 5))
	if result, err := s.Apply(testCtx(t), groupAt("g", state.GroupLevel)); err != nil || result.Err == nil || s.clusterID() != "" {
		t.Fatalf("a refused command returned %v and %v, and gave the ID %q", err, result.Err, s.clusterID())
	}
	mustApply(t, s, setLevel("g", state.GroupLevel))
	id := s.State().ClusterID()
	mustApply(t, s, groupAt("h", state.GroupLevel))
	mustApply(t, s, setLevel("g", 5))
	mustApply(t, s, setLevel("h", 5))
	if id == "" || s.State().ClusterID() != id {
		t.Errorf("the ID was %q, and is %q", id, s.State().ClusterID())
	}
	saved, err := readSnapshot(saveBackup(t, s))
	if err != nil {
		t.Fatal(err)
	}
	if saved.ClusterID() != "" {
		t.Errorf("the backup has the ID %q", saved.ClusterID())
	}
}

func TestReadSnapshot_ClusterID(t *testing.T) {
	cmd := examples()["set_level6"]
	cmd.ClusterId = "ABCDEF"
	if id := fixtureState(t, "clusterid.snap", examples()["create_group"], cmd).ClusterID(); id != "ABCDEF" {
		t.Errorf("read the ID %q", id)
	}
}

func TestClusterID_SurvivesRestoresAndRecovery(t *testing.T) {
	parallel(t)
	other, _ := one(t, t.TempDir())
	mustApply(t, other, groupAt("g", 5))
	older := saveBackup(t, other)
	mustApply(t, other, setLevel("g", state.GroupLevel))

	c := newCluster(t, 3, nil)
	var id string
	for _, file := range []*bytes.Buffer{saveBackup(t, other), older, saveBackup(t, other)} {
		if _, _, err := c.followers()[0].RestoreSnapshot(testCtx(t), file, 0); err != nil {
			t.Fatal(err)
		}
		c.converge()
		if id == "" {
			id = c.leader().State().ClusterID()
		}
		for _, m := range c.members {
			if got := m.State().ClusterID(); got != id || got == "" || got == other.clusterID() {
				t.Fatalf("%s has the ID %q after %q; the backup's cluster has %q", m.id, got, id, other.clusterID())
			}
		}
	}
	for _, m := range c.members {
		m.stop()
	}
	m := c.members[0]
	if err := os.WriteFile(filepath.Join(m.cfg.DataDir, peersFile), PeersFile([]Peer{{ID: m.id, Address: m.cfg.RaftAddr, Voter: true}}), 0o600); err != nil {
		t.Fatal(err)
	}
	c.restart(m)
	c.converge()
	if m.State().ClusterID() != id || m.clusterID() != id {
		t.Errorf("after the recovery the ID is %q, not %q", m.State().ClusterID(), id)
	}
}

// twinClusters returns two clusters with the same CA and server IDs, each with a group of its name.
func twinClusters(t *testing.T) (own, other *cluster) {
	t.Helper()
	secure := func(ca *testCA) func(int, *Config) { return func(_ int, cfg *Config) { ca.secure(cfg) } }
	ca := newTestCA(t)
	twin := *ca
	twin.dir = t.TempDir()
	twin.write("ca.pem", "CERTIFICATE", ca.cert.Raw)
	own, other = newCluster(t, 3, secure(ca)), newCluster(t, 3, secure(&twin))
	mustApply(t, own.leader().Store, groupAt("own", state.GroupLevel))
	mustApply(t, other.leader().Store, groupAt("other", state.GroupLevel))
	own.converge()
	other.converge()
	return own, other
}

func TestClusterID_NewServerAtAnAddressOfAnotherCluster(t *testing.T) {
	parallel(t)
	own, other := twinClusters(t)
	added, lost := own.members[2], other.members[2]
	lost.stop()
	added.stop()
	leader := own.leader()
	if err := leader.Remove(testCtx(t), added.id, false); err != nil {
		t.Fatal(err)
	}
	added.cfg.DataDir, added.cfg.RaftAddr, added.cfg.Join = t.TempDir(), lost.cfg.RaftAddr, nil
	own.restart(added)
	early := func() error { _, err := other.leader().statusOf(testCtx(t), lost.id); return err }
	testwait.Until(t, "the other cluster has connected to it", func() bool { return early() == nil })
	if err := added.Join(testCtx(t), []string{leader.cfg.RaftAddr}); err != nil || added.clusterID() != leader.clusterID() {
		t.Fatalf("it joined with %v and the ID %q", err, added.clusterID())
	}
	own.waitVoters(3)
	own.converge()
	testwait.Until(t, "the other cluster no longer reaches it", func() bool { return early() != nil })
}

func TestClusterID_ServerAtAnAddressOfAnotherCluster(t *testing.T) {
	parallel(t)
	own, other := twinClusters(t)

	// It has no snapshot, so its state has no ID at the start.
	moved, lost := own.members[2], other.members[2]
	lost.stop()
	moved.cfg.RaftAddr = lost.cfg.RaftAddr
	own.restart(moved)
	testwait.Until(t, "it is ready in its own cluster", func() bool { return moved.Ready() == nil })

	foreign := other.leader()
	for _, proto := range []string{protoRaft, protoPeer} {
		if _, err := foreign.wire.dial(testCtx(t), moved.cfg.RaftAddr, proto, moved.id); !errors.Is(err, errOtherCluster) {
			t.Errorf("%s to it: %v", proto, err)
		}
		if _, err := moved.wire.dial(testCtx(t), foreign.cfg.RaftAddr, proto, foreign.id); !errors.Is(err, errOtherCluster) {
			t.Errorf("%s from it: %v", proto, err)
		}
	}
	mustApply(t, foreign.Store, repeatable(createGroup("later")))
	own.converge()
	if groups := GroupSummaries(moved.State()); len(groups) != 1 || groups[0].GetId() != "own" {
		t.Errorf("it has the groups %v", groups)
	}
}

func TestClusterID_ServerWithoutOneCatchesUp(t *testing.T) {
	parallel(t)
	ca := newTestCA(t)
	c := newCluster(t, 3, func(_ int, cfg *Config) { ca.secure(cfg) })
	late := c.followers()[0]
	late.stop()
	mustApply(t, c.leader().Store, groupAt("g", state.GroupLevel))
	c.restart(late)
	added := c.add(false, ca.secure)
	testwait.Until(t, "both have the ID", func() bool {
		id := c.leader().clusterID()
		return id != "" && late.clusterID() == id && added.clusterID() == id
	})
}
