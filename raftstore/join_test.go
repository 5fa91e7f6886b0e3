package raftstore

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/ports"
)

// founders prepares servers that all have the configuration `bootstrap: true` and a
// Join of all of them but the first few, as a set of equal machines has.
func founders(t *testing.T, n, unlisted int) (*cluster, []func() *member) {
	t.Helper()
	c := &cluster{t: t, net: newTestNet()}
	listeners := make([]net.Listener, n)
	addresses := make([]string, n)
	for i := range listeners {
		ln, err := net.Listen("tcp", ports.Addr(t))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ln.Close() })
		listeners[i], addresses[i] = ln, ln.Addr().String()
	}
	starts := make([]func() *member, n)
	for i, ln := range listeners {
		starts[i] = func() *member {
			return c.add(true, func(cfg *Config) {
				cfg.RaftAddr, cfg.Join = addresses[i], slices.Clone(addresses[unlisted:])
				again := cfg.listen
				cfg.listen = func(addr string) (net.Listener, error) {
					if first := ln; first != nil { // whose port nobody else could take meanwhile
						ln = nil
						c.net.mu.Lock()
						defer c.net.mu.Unlock()
						c.net.names[addr] = cfg.ServerID
						return first, nil
					}
					return again(addr)
				}
			})
		}
	}
	return c, starts
}

func TestJoin_SameConfigurationMakesOneCluster(t *testing.T) {
	c, starts := founders(t, 3, 0)
	for _, start := range starts {
		if c.leaderNow() != nil {
			t.Fatal("there is a cluster before all have answered")
		}
		start()
	}
	c.waitVoters(3)
	mustApply(t, c.members[2].Store, groupG())
	c.converge()
}

// The address of the server with the least id is on nobody's list, not even its own.
func TestJoin_UnlistedFounderMakesNoSecondCluster(t *testing.T) {
	c, starts := founders(t, 4, 1)
	for _, i := range []int{1, 2, 0, 3} {
		starts[i]()
	}
	c.waitVoters(4)
}

func TestOpen_RefusesJoinThatNamesOnlyItself(t *testing.T) {
	_, err := Open(quick(Config{DataDir: t.TempDir(), ServerID: "a", RaftAddr: "127.0.0.1:0", Advertise: "127.0.0.1:7", Insecure: true,
		Bootstrap: true, Join: []string{"127.0.0.1:7"}}))
	if err == nil || !strings.Contains(err.Error(), "list the other servers too") {
		t.Errorf("got %v", err)
	}
}

func TestJoin_FounderWaitsForAllAnswers(t *testing.T) {
	parallel(t)
	c, starts := founders(t, 2, 0)
	first := starts[0]()
	time.Sleep(300 * time.Millisecond)
	if first.voters() != 0 {
		t.Fatal("it made a cluster, although the other may have one")
	}
	starts[1]()
	c.waitVoters(2)
}

// A server whose machine was replaced comes with its old configuration and an empty disk.
func TestJoin_FounderWithEmptyDiskMakesNoSecondCluster(t *testing.T) {
	testmode.SkipIfShort(t)
	parallel(t)
	c, starts := founders(t, 3, 0)
	for _, start := range starts {
		start()
	}
	c.waitVoters(3)
	mustApply(t, c.members[0].Store, groupG())
	lost := c.members[0]
	lost.stop()
	lost.cfg.DataDir = t.TempDir()
	lost.Store, lost.stop = start(t, lost.cfg)
	time.Sleep(300 * time.Millisecond)
	if lost.voters() != 0 {
		t.Fatal("it is in a cluster, although it has a vote in one whose entries it has lost")
	}
	// It comes in by itself once it is removed.
	if err := c.leader(lost).Remove(testCtx(t), lost.id, false); err != nil {
		t.Fatal(err)
	}
	c.waitVoters(3)
	c.converge()
	if _, found := lost.State().Group("g"); !found {
		t.Error("it does not have what the cluster has")
	}
}
