package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/test/chaos/netlab"
)

// quorumFaults try what doctor says about the quorum.
func quorumFaults() []fault {
	return []fault{
		{row: "27", name: "each server lost in turn", weight: 1, run: loseServers},
		{row: "27", name: "cut between the followers", weight: 1, run: cutFollowers},
		{row: "27", name: "one of five reaches only the leader", weight: 1, run: cutOneOfFive},
	}
}

// awaitTolerance waits until doctor at the leader claims to tolerate a failure, and quotes it.
func (w *world) awaitTolerance(ctx context.Context) (string, error) {
	leader, err := w.leader(ctx, healLimit)
	if err != nil {
		return "", err
	}
	claim, err := w.awaitClaim(ctx, leader, "that a healthy cluster tolerates a failure", finding.claimsTolerance)
	return quoteClaim(leader, claim), err
}

// loseServers requires both claims where they are true, so that a doctor that is silent or has other words cannot pass
// checkQuorumClaims.
func loseServers(ctx context.Context, w *world, _ *rand.Rand) error {
	claim, err := w.awaitTolerance(ctx)
	if err != nil {
		return err
	}
	if err := w.loseEach(ctx, claim); err != nil {
		return err
	}
	members := w.members()
	for _, n := range members[1:] {
		n.kill()
	}
	_, err = w.awaitClaim(ctx, members[0], "that a single server has no quorum", finding.claimsQuorumLoss)
	return err
}

// cutFollowers separates one follower from the others. Writes work, but among three servers only as long as the leader lives.
func cutFollowers(ctx context.Context, w *world, random *rand.Rand) error {
	if _, err := w.awaitTolerance(ctx); err != nil {
		return err
	}
	_, followers, err := w.followers(ctx)
	if err != nil {
		return err
	}
	n := pick(random, followers)
	var others []string
	for _, m := range followers {
		if m != n {
			others = append(others, m.host.ip)
		}
	}
	if err := w.net.Set(n.host.name, netlab.Rules{DropIn: others, DropOut: others}); err != nil {
		return err
	}
	if err := w.checkQuorumClaims(ctx, time.Now()); err != nil {
		return err
	}
	if err := until(ctx, convergeLimit, "row 27: a write during the cut", func() error { return w.writeAtLeader(ctx) }); err != nil {
		return err
	}
	return w.net.Set(n.host.name, netlab.Rules{})
}

// cutOneOfFive is cutFollowers among five servers. The separated one reaches only a minority, although the leader has a quorum.
func cutOneOfFive(ctx context.Context, w *world, random *rand.Rand) error {
	var added []*node
	for range 2 {
		n, err := w.add(ctx, false)
		if err != nil {
			return err
		}
		added = append(added, n)
	}
	if err := w.settle(ctx, healLimit); err != nil {
		return violated("row 27: two servers were added: %v", err)
	}
	if err := cutFollowers(ctx, w, random); err != nil {
		return err
	}
	if err := w.settle(ctx, healLimit); err != nil {
		return violated("row 27: the cut has ended: %v", err)
	}
	for _, n := range added {
		if err := w.remove(ctx, n); err != nil {
			return err
		}
		if err := w.drop(n); err != nil {
			return err
		}
	}
	return nil
}

// proveFalseTolerance tries a claim that doctor made before a follower went down.
func proveFalseTolerance(ctx context.Context, w *world, _ *rand.Rand) error {
	claim, err := w.awaitTolerance(ctx)
	if err != nil {
		return err
	}
	_, followers, err := w.followers(ctx)
	if err != nil {
		return err
	}
	followers[0].kill()
	return w.loseEach(ctx, claim)
}
