package raftstore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/raftstore/state"
)

func TestTally(t *testing.T) {
	x, y, z := state.Digest{Epoch: 1, Sum: 1}, state.Digest{Epoch: 1, Sum: 2}, state.Digest{Epoch: 1, Sum: 3}
	otherVersion, otherEpoch := state.Digest{Epoch: 1, Encoding: 1, Sum: 9}, state.Digest{Epoch: 2, Encoding: 1}
	leader := func(d state.Digest) ballot { return ballot{voter: true, leader: true, digest: d} }
	voter := func(d state.Digest) ballot { return ballot{voter: true, digest: d} }
	for name, c := range map[string]struct {
		ballots                       []ballot // the first is the server's own
		outvoted, confirmed, decisive bool
		differing                     int
	}{
		"all agree":                 {[]ballot{voter(x), leader(x), voter(x)}, false, true, true, 0},
		"it differs":                {[]ballot{voter(y), leader(x), voter(x)}, true, false, false, 2},
		"it leads and differs":      {[]ballot{leader(y), voter(x), voter(x)}, true, false, false, 2},
		"the leader differs":        {[]ballot{voter(x), leader(y), voter(x)}, false, true, true, 1},
		"a tie, as follower":        {[]ballot{voter(y), leader(x)}, true, false, false, 1},
		"a tie, as leader":          {[]ballot{leader(x), voter(y)}, false, true, false, 1},
		"a tie without the leader":  {[]ballot{voter(x), voter(y)}, false, false, false, 1},
		"all differ":                {[]ballot{leader(x), voter(y), voter(z)}, false, true, true, 2},
		"nobody responds":           {[]ballot{voter(x)}, false, false, false, 0},
		"other versions":            {[]ballot{voter(x), leader(otherVersion), voter(otherVersion)}, false, false, false, 0},
		"other versions and epochs": {[]ballot{voter(x), leader(otherEpoch), voter(otherEpoch)}, true, false, false, 2},
		"non-voters do not count":   {[]ballot{leader(x), {digest: y}, {digest: y}, voter(x)}, false, true, true, 2},
	} {
		v := tally(c.ballots[0], c.ballots[1:], 3)
		if v.outvoted != c.outvoted || v.confirmed != c.confirmed || v.decisive != c.decisive || len(v.differing) != c.differing {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

// settle waits until all members are ready with the same content.
func (c *cluster) settle() {
	c.t.Helper()
	testwait.Until(c.t, "all servers to be ready with one state", func() bool {
		sums := map[[32]byte]bool{}
		for _, m := range c.members {
			sum, err := m.State().Checksum()
			if err != nil || m.Ready() != nil {
				return false
			}
			sums[sum] = true
		}
		return len(sums) == 1
	})
}

func (m *member) has(service string) bool {
	g, found := m.State().Group("g")
	if found {
		_, found = g.View().Get(serviceKey(service))
	}
	return found
}

// corrupt changes a member's state without the log.
func (m *member) corrupt() {
	wrong, _ := m.State().Apply(putService("g", "wrong", ""))
	m.fsm.state.Store(wrong)
}

func TestCompare_MinorityTakesTheClusterState(t *testing.T) {
	parallel(t)
	for name, pick := range map[string]func(*cluster) *member{
		"follower": func(c *cluster) *member { return c.followers()[0] },
		"leader":   func(c *cluster) *member { return c.leader() },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, nil)
			mustApply(t, c.members[0].Store, repeatable(groupG()))
			c.converge()
			odd := pick(c)
			odd.corrupt()
			c.settle()
			c.restart(odd)
			c.settle()
			if odd.has("wrong") || odd.State().Epoch() != 2 {
				t.Errorf("epoch %d, has the wrong service: %v", odd.State().Epoch(), odd.has("wrong"))
			}
		})
	}
}

func TestCompare_WithoutMajorityTheFollowerStops(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	mustApply(t, c.members[0].Store, repeatable(groupG()))
	c.converge()
	odd, away := c.followers()[0], c.followers()[1]
	away.stop()
	odd.corrupt()
	testwait.Until(t, "it stops serving", func() bool { return odd.Diverged() != nil })
	if err := odd.ReadIndex(testCtx(t)); !errors.Is(err, ErrNotReady) || odd.Ready() == nil || odd.State().Epoch() != 1 {
		t.Errorf("a read returned %v at epoch %d", err, odd.State().Epoch())
	}
	c.restart(away)
	c.settle()
	if odd.has("wrong") {
		t.Error("the wrong state won")
	}
}

func TestReplaceState_KeepsWritesOfAnInterimLeader(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	mustApply(t, c.members[0].Store, repeatable(groupG()))
	c.converge()
	first, interim := c.leader(), c.followers()[0]
	// Raft is called directly, because the store's own transfers wait for the gate.
	lead := func(to *member) {
		testwait.Until(t, to.id+" to lead", func() bool {
			for _, m := range c.members {
				if m != to && m.leads() {
					_ = m.raft.LeadershipTransferToServer(raft.ServerID(to.id), to.trans.LocalAddr()).Error()
				}
			}
			return to.leads()
		})
	}
	_, err := first.replaceState(testCtx(t), func(current *state.State) (*state.State, error) {
		lead(interim)
		mustApply(t, interim.Store, repeatable(putService("g", "acknowledged", "")))
		lead(first)
		return current.WithEpoch(2), nil
	})
	if !errors.Is(err, ErrNotLeader) || first.State().Epoch() != 1 {
		t.Errorf("got %v at epoch %d, want a refusal", err, first.State().Epoch())
	}
}

func TestCompare_AgreesDuringWrites(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	mustApply(t, c.members[0].Store, repeatable(groupG()))
	c.converge()
	l := c.load(4, c.members...)
	for range 10 {
		for _, m := range c.members {
			testwait.Until(t, "a conclusive comparison", func() bool { return m.compare(testCtx(t)).decisive })
		}
		l.await(t, 10)
	}
	l.end(c)
	for _, m := range c.members {
		if n := m.mismatches.Load(); n > 0 {
			t.Errorf("%s counted %d mismatches", m.id, n)
		}
	}
}

// stopAll stops a cluster whose members have group g and equal logs.
func stopAll(t *testing.T) *cluster {
	c := newCluster(t, 3, shortTimeouts)
	mustApply(t, c.members[0].Store, repeatable(groupG()))
	c.converge()
	for _, m := range c.members {
		c.net.isolate(m.id) // or the stops would add entries
	}
	for _, m := range c.members {
		m.stop()
	}
	c.net.heal()
	return c
}

// offline opens a stopped member's store for a change.
func (m *member) offline(t *testing.T, change func(*Store)) {
	t.Helper()
	s, err := Open(withLogger(m.cfg))
	if err != nil {
		t.Fatal(err)
	}
	change(s)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) writePeers(on ...*member) {
	c.t.Helper()
	var peers []Peer
	for _, m := range c.members {
		peers = append(peers, Peer{ID: m.id, Address: m.cfg.RaftAddr, Voter: true})
	}
	for _, m := range on {
		if err := os.WriteFile(filepath.Join(m.cfg.DataDir, peersFile), PeersFile(peers), 0o600); err != nil {
			c.t.Fatal(err)
		}
	}
}

// appendAlone adds an entry to a stopped member's log, some terms after its last one.
func (m *member) appendAlone(t *testing.T, service string, terms uint64) {
	m.offline(t, func(s *Store) {
		var last raft.Log
		index, _ := s.log.LastIndex()
		data, err := encodeCommand(putService("g", service, ""))
		err = errors.Join(err, s.log.GetLog(index, &last))
		if err = errors.Join(err, s.log.StoreLog(&raft.Log{Index: index + 1, Term: last.Term + terms, Type: raft.LogCommand, Data: data})); err != nil {
			t.Fatal(err)
		}
	})
}

func TestRecover_LateServerTakesTheClusterState(t *testing.T) {
	parallel(t)
	for name, c := range map[string]struct {
		prepare func(*testing.T, *cluster, *member)
		epoch   uint64 // at least
	}{
		"a longer log": {func(t *testing.T, c *cluster, late *member) {
			late.appendAlone(t, "alone", 0)
			c.writePeers(late)
		}, 2},
		"a later term": {func(t *testing.T, c *cluster, late *member) {
			late.appendAlone(t, "alone", 50)
			c.writePeers(late)
		}, 2},
		"recovered twice": {func(t *testing.T, c *cluster, late *member) {
			c.writePeers(late)
			late.offline(t, func(*Store) {})
			c.writePeers(late)
		}, 3},
		"no peers.json": {func(*testing.T, *cluster, *member) {}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			all := stopAll(t)
			late, early := all.members[0], all.members[1:]
			c.prepare(t, all, late)
			all.writePeers(early...)
			for _, m := range early {
				all.restart(m)
			}
			mustApply(t, early[0].Store, repeatable(putService("g", "acknowledged", "")))
			for range 2 {
				all.restart(late)
				testwait.Until(t, "it is ready", func() bool { return late.Ready() == nil })
				if late.has("alone") || !late.has("acknowledged") {
					t.Fatal("it is ready with its own history")
				}
				testwait.Until(t, "the epoch", func() bool { return early[0].State().Epoch() >= c.epoch })
				all.settle()
			}
			if slices.ContainsFunc(all.members, func(m *member) bool { return !m.has("acknowledged") }) {
				t.Error("an acknowledged write is lost")
			}
		})
	}
}

func TestRestore_ReachesFollowerWithLongerLog(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	mustApply(t, c.members[0].Store, repeatable(groupG()))
	c.converge()
	away, next := c.followers()[0], c.followers()[1]
	away.stop()
	if err := next.TransferLeader(testCtx(t), next.id); err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if _, err := next.SaveSnapshot(testCtx(t), &file); err != nil {
		t.Fatal(err)
	}
	if _, _, err := next.RestoreSnapshot(testCtx(t), &file, 0); err != nil {
		t.Fatal(err)
	}
	for range 5 { // beyond the index of the restored snapshot
		away.appendAlone(t, "alone", 0)
	}
	c.restart(away)
	c.settle()
	if away.has("alone") {
		t.Error("it applied entries that were never committed")
	}
}

func TestSaveStaleSnapshot_AfterRestartWithoutQuorum(t *testing.T) {
	c := stopAll(t)
	survivor := c.members[0]
	c.restart(survivor)
	if _, found := survivor.StoredState().Group("g"); !found || survivor.State().Index() > 0 {
		t.Errorf("the stored state has the group: %v; applied index %d", found, survivor.State().Index())
	}
	var file bytes.Buffer
	if info, err := survivor.SaveStaleSnapshot(testCtx(t), &file); err != nil || !info.Stale || info.Groups != 1 {
		t.Fatalf("%+v, %v", info, err)
	}
	if info, err := InspectSnapshot(bytes.NewReader(file.Bytes())); err != nil || !info.Stale {
		t.Fatalf("the file is not marked: %+v, %v", info, err)
	}
	s, _ := one(t, t.TempDir())
	if info, _, err := s.RestoreSnapshot(testCtx(t), &file, 0); err != nil || info.Groups != 1 || s.State().Stale() {
		t.Fatalf("%+v, %v", info, err)
	}
}
