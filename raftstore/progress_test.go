package raftstore

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
)

func TestSuccessor(t *testing.T) {
	self := Peer{ID: "self", Self: true, Voter: true, Ready: true, DiskFull: true}
	roomy := Peer{ID: "roomy", Voter: true, Ready: true, FreeBytes: 1 << 30}
	old := Peer{ID: "old", Voter: true, Ready: true}
	low := Peer{ID: "low", Voter: true, Ready: true, DiskFull: true, FreeBytes: 2 << 30}
	for name, c := range map[string]struct {
		peers []Peer
		want  string
	}{
		"known room first":    {[]Peer{self, old, low, roomy}, "roomy"},
		"unknown room":        {[]Peer{self, low, old}, "old"},
		"all low":             {[]Peer{self, low}, ""},
		"no vote or no state": {[]Peer{self, {ID: "a", Ready: true}, {ID: "b", Voter: true}}, ""},
	} {
		if got := successor(c.peers); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestProgress_FollowerWithFullDiskIsNotReady(t *testing.T) {
	parallel(t)
	disks := map[string]*brokenDisk{}
	c := newCluster(t, 3, func(_ int, cfg *Config) {
		disks[cfg.ServerID] = &brokenDisk{}
		cfg.disk, cfg.MinFreeBytes, cfg.BehindAfter = disks[cfg.ServerID].hooks(), 64<<20, 300*time.Millisecond
	})
	leader, full := c.leader(), c.followers()[0]
	testwait.Until(t, "it is ready", func() bool { return full.Ready() == nil })
	disks[full.id].free.Store(1 << 20)
	testwait.Until(t, "it is noticed", full.log.spent.Load)
	mustApply(t, leader.Store, repeatable(groupG()))
	testwait.Until(t, "the leader lists it as behind", func() bool {
		st, err := leader.statusOf(testCtx(t), full.id)
		return err == nil && st.Behind && !st.Ready && strings.Contains(st.NotReady, "is full")
	})
	if err := full.ReadIndex(testCtx(t)); !errors.Is(err, ErrNotReady) || !full.MayLag() {
		t.Errorf("a read returned %v", err)
	}
	disks[full.id].free.Store(1 << 40)
	testwait.Until(t, "it is ready again", func() bool { return full.Ready() == nil })
}

func TestProgress_LeaderWithStuckStateMachineHandsOver(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, func(_ int, cfg *Config) { cfg.BehindAfter = 300 * time.Millisecond })
	stuck := c.leader()
	testwait.Until(t, "it is ready", func() bool { return stuck.Ready() == nil })
	stuck.fsm.recent.mu.Lock() // which applying an entry needs
	var released atomic.Bool
	release := func() {
		if !released.Swap(true) {
			stuck.fsm.recent.mu.Unlock()
		}
	}
	defer release()
	wait := stuck.Begin(testCtx(t), repeatable(groupG()))
	next := c.leader(stuck)
	mustApply(t, next.Store, repeatable(createGroup("h")))
	testwait.Until(t, "it is behind", func() bool { return stuck.Behind() && stuck.Ready() != nil })
	release()
	if _, err := wait(); err != nil {
		t.Error(err)
	}
	testwait.Until(t, "it is ready again", func() bool { return stuck.Ready() == nil })
}
