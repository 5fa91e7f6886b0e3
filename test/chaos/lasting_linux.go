package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/test/chaos/netlab"
)

// lastingFaults take a server or its port away for long, and are checked meanwhile.
func lastingFaults() []fault {
	return []fault{
		{row: "21", name: "follower down", weight: 1, run: followerDown},
		{row: "21", name: "leader's Raft port closed", weight: 1, run: closeLeaderPort},
		{row: "21", name: "follower's Raft port closed", weight: 1, run: closeFollowerPort},
	}
}

// regionsFault runs only when -rows names it, because it is meant to last for minutes.
func regionsFault() fault {
	return fault{row: "21", name: "three regions", weight: 1, settings: settings{defaults: true}, run: followerDown}
}

const (
	// behindLimit is how long a server may take to notice that it is behind: five seconds, counted from a check that
	// runs every second and can take two, and a second for a busy machine.
	behindLimit = 9 * time.Second
	// handoverLimit is how long a leader that nobody can call may stay. The followers wait five seconds. Their check, a
	// call that times out, the leader's poll, its decision and the election take up to a second each.
	handoverLimit = 10 * time.Second
)

func followerDown(ctx context.Context, w *world, random *rand.Rand) error {
	_, followers, err := w.followers(ctx)
	if err != nil {
		return err
	}
	n := pick(random, followers)
	return w.endureAndCheckClaims(ctx, tolerance{down: n}, func() error { n.kill(); return nil })
}

// endureAndCheckClaims is endure, followed by checkQuorumClaims while the fault still lasts.
func (w *world) endureAndCheckClaims(ctx context.Context, t tolerance, inject func() error) error {
	began := time.Now()
	if err := w.endure(ctx, t, inject); err != nil {
		return err
	}
	return w.checkQuorumClaims(ctx, began)
}

// closeLeaderPort leaves the heartbeats alone, but no follower can forward a write. The leader must hand over, and is
// then a follower with a closed port.
func closeLeaderPort(ctx context.Context, w *world, _ *rand.Rand) error {
	leader, err := w.leader(ctx, healLimit)
	if err != nil {
		return err
	}
	return w.closePort(ctx, leader, tolerance{grace: handoverLimit + w.network.roundTrips(20), election: true})
}

func closeFollowerPort(ctx context.Context, w *world, random *rand.Rand) error {
	_, followers, err := w.followers(ctx)
	if err != nil {
		return err
	}
	return w.closePort(ctx, pick(random, followers), tolerance{})
}

func (w *world) closePort(ctx context.Context, n *node, t tolerance) error {
	t.cutOff = n
	return w.endureAndCheckClaims(ctx, t, func() error { return w.net.Set(n.host.name, netlab.Rules{ClosedPort: raftPort}) })
}
