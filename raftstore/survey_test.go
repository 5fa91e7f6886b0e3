package raftstore

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
)

// untilSurveyed waits for a survey with a line for each server: its ID, who relayed its response, and whom it misses.
func (c *cluster) untilSurveyed(at *member, want ...string) {
	c.t.Helper()
	testwait.Until(c.t, fmt.Sprintf("%s finds %q", at.id, want), func() bool {
		peers, _ := at.Survey(c.t.Context())
		var got []string
		for _, p := range peers {
			line := p.ID
			if p.RelayedBy != "" && p.Ready && !p.Reachable {
				line += " via " + p.RelayedBy
			}
			if p.Links == nil {
				line += " unknown"
			} else if missed := p.Links.GetUnreached(); len(missed) > 0 {
				line += " misses " + strings.Join(missed, ",")
			}
			got = append(got, line)
		}
		slices.Sort(got)
		return slices.Equal(got, want)
	})
}

func TestSurvey_FindsCutsBetweenFollowersFromEveryServer(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, noTimeouts) // so that s0 stays the leader
	s0, s1, s2 := c.members[0], c.members[1], c.members[2]
	c.untilSurveyed(s0, "s0", "s1", "s2")

	c.net.block(func(from, to string) bool { return from == "s1" && to == "s2" })
	c.untilSurveyed(s0, "s0", "s1 misses s2", "s2")
	c.untilSurveyed(s2, "s0", "s1 misses s2", "s2")
	c.untilSurveyed(s1, "s0", "s1 misses s2", "s2 via s0")

	c.net.block(func(from, to string) bool { return from == "s2" && to == "s1" })
	c.untilSurveyed(s1, "s0", "s1 misses s2", "s2 via s0 misses s1")

	c.net.heal()
	c.untilSurveyed(s1, "s0", "s1", "s2")

	s2.stop()
	c.untilSurveyed(s1, "s0 misses s2", "s1 misses s2", "s2 unknown")
}

func TestSurvey_FindsAFirewallThatKeepsOpenConnections(t *testing.T) {
	parallel(t)
	var refuses atomic.Bool
	c := newCluster(t, 3, func(i int, cfg *Config) {
		noTimeouts(i, cfg)
		dial := cfg.dial
		cfg.dial = func(addr string, timeout time.Duration) (net.Conn, error) {
			if i == 1 && refuses.Load() {
				return nil, syscall.ECONNREFUSED
			}
			return dial(addr, timeout)
		}
	})
	c.untilSurveyed(c.members[0], "s0", "s1", "s2")
	refuses.Store(true)
	for _, m := range c.members {
		c.untilSurveyed(m, "s0", "s1 misses s0,s2", "s2")
	}
	refuses.Store(false)
	c.untilSurveyed(c.members[0], "s0", "s1", "s2")
}
