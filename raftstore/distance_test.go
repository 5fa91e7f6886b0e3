package raftstore

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testwait"
)

func TestDefaults_Timeouts(t *testing.T) {
	const ms = time.Millisecond
	// The heartbeat timeout, the election timeout and the lease. All of these settings start 0.5.
	for given, want := range map[[3]time.Duration][3]time.Duration{
		{}:                             {time.Second, time.Second, time.Second},
		{0, 500 * ms, 0}:               {500 * ms, 500 * ms, 500 * ms},
		{0, 700 * ms, 500 * ms}:        {700 * ms, 700 * ms, 500 * ms},
		{0, 3 * time.Second, 0}:        {time.Second, 3 * time.Second, time.Second},
		{0, 0, 100 * ms}:               {500 * ms, 500 * ms, 100 * ms},
		{200 * ms, 0, 0}:               {200 * ms, 500 * ms, 200 * ms},
		{2 * time.Second, 0, 0}:        {2 * time.Second, 2 * time.Second, 2 * time.Second},
		{500 * ms, 500 * ms, 250 * ms}: {500 * ms, 500 * ms, 250 * ms},
	} {
		c := Config{HeartbeatTimeout: given[0], ElectionTimeout: given[1], LeaderLease: given[2]}.withDefaults()
		if got := [3]time.Duration{c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLease}; got != want || c.CheckValues() != nil {
			t.Errorf("%v became %v, want %v: %v", given, got, want, c.CheckValues())
		}
	}
}

func (n *testNet) setDelay(delay func(from, to string) time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = delay
}

// Packets that are lost in a row hold up one connection for longer than the lease.
func TestHeartbeat_OutlastsAStalledConnection(t *testing.T) {
	parallel(t)
	c := newCluster(t, 2, nil)
	leader, follower := c.leader(), c.followers()[0]
	term, stalls := leader.raft.CurrentTerm(), 0
	request := &raft.AppendEntriesRequest{RPCHeader: leader.header(), Term: term}
	// Every connection that is used at first stalls, whether it carries heartbeats or entries.
	began := time.Now()
	c.net.setDelay(func(from, _ string) time.Duration {
		if from != leader.id || time.Since(began) > leader.cfg.LeaderLease/5 {
			return 0
		}
		stalls++
		return 2 * leader.cfg.LeaderLease
	})
	var response raft.AppendEntriesResponse
	err := leader.trans.AppendEntries(raft.ServerID(follower.id), follower.trans.LocalAddr(), request, &response)
	took := time.Since(began)
	c.net.setDelay(nil)
	if err != nil || !response.Success || stalls == 0 || took >= 2*leader.cfg.LeaderLease {
		t.Errorf("after %d stalls and %s: %v, %v", stalls, took, response, err)
	}
	mustApply(t, leader.Store, groupG())
	if leader.raft.CurrentTerm() != term {
		t.Errorf("the term went from %d to %d", term, leader.raft.CurrentTerm())
	}
}

// Between distant servers a new connection would come too late. Here none comes at all.
func TestHeartbeat_UsesTheSpareWhenAllConnectionsClose(t *testing.T) {
	parallel(t)
	ca := newTestCA(t)
	c := newCluster(t, 2, func(_ int, cfg *Config) { ca.secure(cfg) })
	leader, follower := c.leader(), c.followers()[0]
	slot := &leader.wire.followers.at(follower.trans.LocalAddr()).spare
	testwait.Until(t, "a spare", func() bool { return slot.Load() != nil })
	first := slot.Load()
	if life := time.Until(first.renewAt); life < 25*time.Minute || life > 30*time.Minute {
		t.Errorf("with certificates for an hour, it is renewed in %s", life)
	}
	slot.CompareAndSwap(first, &spareConn{first.peerConn, time.Now()})
	testwait.Until(t, "a newer spare", func() bool { return slot.Load() != nil && slot.Load().peerConn != first.peerConn })

	var spare *spareConn
	testwait.Until(t, "the spare", func() bool { spare = slot.Load(); return spare != nil })
	c.net.mu.Lock()
	c.net.cut[[2]string{leader.id, follower.id}] = true
	c.net.mu.Unlock()
	closed := time.Now()
	leader.wire.conns.closeWhere(func(c *peerConn) bool { return c.proto == protoRaft && c != spare.peerConn })
	testwait.Until(t, "a later heartbeat", func() bool { return leader.confirmedSince(closed.Add(100 * time.Millisecond)) })
}

func TestReadIndex_NeedsAResponseToALaterMessage(t *testing.T) {
	parallel(t)
	c := newCluster(t, 2, nil)
	leader := c.leader()
	sent := make(chan struct{}, 1)
	c.net.setDelay(func(from, _ string) time.Duration {
		if from != leader.id {
			return 0
		}
		select {
		case sent <- struct{}{}:
		default:
		}
		return 300 * time.Millisecond
	})
	for range 3 {
		<-sent // a message is on its way
		began := time.Now()
		if err := leader.ReadIndex(testCtx(t)); err != nil || !leader.confirmedSince(began) {
			t.Errorf("the read returned %v before a later message was confirmed", err)
		}
	}
}

func TestFailover_NearbyMajorityReplacesASilentLeader(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, followers := c.leader(), c.followers()
	c.converge()
	for _, m := range followers {
		testwait.Until(t, "it is ready", func() bool { return m.Ready() == nil })
		// Raft's own timer must not cause the election.
		config := m.raft.ReloadableConfig()
		config.HeartbeatTimeout, config.ElectionTimeout = time.Hour, time.Hour
		if err := m.raft.ReloadConfig(config); err != nil {
			t.Fatal(err)
		}
	}
	term := leader.raft.CurrentTerm()

	// One follower alone hears nothing.
	c.net.block(func(from, to string) bool { return from == leader.id && to == followers[0].id })
	testwait.Until(t, "it hears nothing", func() bool { return followers[0].lastContact() > followers[0].cfg.HeartbeatTimeout })
	if got := followers[0].raft.CurrentTerm(); got != term {
		t.Errorf("the term went from %d to %d", term, got)
	}

	c.net.isolate(leader.id)
	mustApply(t, c.leader(leader).Store, repeatable(groupG()))
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := leader.ReadIndex(ctx); !errors.Is(err, ErrNoLeader) {
		t.Errorf("a read at the old leader returned %v", err)
	}
}
