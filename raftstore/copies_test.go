package raftstore

import (
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/ports"
)

// copyOf returns the settings of a copy of a member's disk, on another port. The member runs again afterwards.
func (c *cluster) copyOf(m *member) Config {
	c.t.Helper()
	m.stop()
	cfg := m.cfg
	cfg.DataDir, cfg.RaftAddr, cfg.dial, cfg.listen, cfg.Logger = c.t.TempDir(), ports.Addr(c.t), nil, nil, quiet()
	if err := os.CopyFS(cfg.DataDir, os.DirFS(m.cfg.DataDir)); err != nil {
		c.t.Fatal(err)
	}
	c.restart(m)
	c.converge()
	return cfg
}

func TestCopy_ExitsAndLeavesTheClusterAlone(t *testing.T) {
	parallel(t)
	for name, test := range map[string]struct {
		servers int
		leads   bool
		change  func(cfg *Config, original string)
	}{
		"of a follower":      {3, false, func(*Config, string) {}},
		"of the leader":      {3, true, func(*Config, string) {}},
		"of the only server": {1, true, func(*Config, string) {}},
		"with the leader's address": {3, true, func(cfg *Config, original string) {
			cfg.Advertise = original
		}},
		"whose own name leads to itself, and whose network comes late": {3, true, func(cfg *Config, original string) {
			cfg.Advertise = original
			setTimeouts(cfg, 20*time.Millisecond) // it would call many elections before it asks again
			own, online := cfg.RaftAddr, time.Now().Add(300*time.Millisecond)
			cfg.dial = func(addr string, timeout time.Duration) (net.Conn, error) {
				if time.Now().Before(online) {
					return nil, errors.New("no route")
				}
				return net.DialTimeout("tcp", strings.Replace(addr, original, own, 1), timeout)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			parallel(t)
			ca := newTestCA(t)
			c := newCluster(t, test.servers, func(_ int, cfg *Config) { ca.secure(cfg) })
			original := c.members[test.servers-1]
			cfg := c.copyOf(original)
			if test.leads {
				testwait.Until(t, "it leads", func() bool { return original.TransferLeader(testCtx(t), original.id) == nil && original.leads() })
			}
			leader := c.leader()
			term := leader.raft.CurrentTerm()
			test.change(&cfg, original.cfg.RaftAddr)
			clone, err := Open(cfg)
			if err != nil {
				t.Fatal(err)
			}
			if err := clone.Run(testCtx(t)); err == nil || !strings.Contains(err.Error(), "already runs at "+original.cfg.RaftAddr+", so this data directory is a copy") {
				t.Errorf("the copy ended with %v", err)
			}
			mustApply(t, original.Store, groupG())
			if addr := leader.addressOf(original.id); addr != original.cfg.RaftAddr || leader.raft.CurrentTerm() != term {
				t.Errorf("the server is at %s, and the term went from %d to %d", addr, term, leader.raft.CurrentTerm())
			}
		})
	}
}

// A cloned machine that kept its memory goes on leading, while the followers call the original.
func TestCopy_LeaderThatNobodyCallsChecks(t *testing.T) {
	parallel(t)
	c := newCluster(t, 2, nil)
	leader := c.leader()
	checked := loadString(&leader.copies.instance)
	c.net.block(func(_, to string) bool { return to == leader.id })
	testwait.Until(t, "another check", func() bool { return loadString(&leader.copies.instance) != checked && leader.leads() })
}

// Servers below level 6 do not check whether they are copies.
func TestCopy_LeaderRefusesANewAddressWhileTheOldOneResponds(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, follower := c.leader(), c.followers()[0]
	err := leader.addAsLeader(testCtx(t), &musterv1.PeerServiceJoinRequest{Id: follower.id, Address: ports.Addr(t)})
	if !errors.Is(err, ErrRefused) || leader.addressOf(follower.id) != follower.cfg.RaftAddr {
		t.Errorf("got %v, and the address %s", err, leader.addressOf(follower.id))
	}
}

func TestCopy_MovedDiskOrAnotherNameIsNone(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	m := c.members[2]
	moved := c.copyOf(m)
	_, port, _ := net.SplitHostPort(moved.RaftAddr)
	for _, advertise := range []string{moved.RaftAddr, "localhost:" + port} {
		m.cfg, m.cfg.Advertise = moved, advertise
		c.restart(m)
		testwait.Until(t, "the new address", func() bool { return c.leader().addressOf(m.id) == advertise })
		c.converge()
	}
}
