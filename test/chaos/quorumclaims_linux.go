package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

const (
	// noticeLimit is how long doctor may take to notice a cut, on a LAN.
	noticeLimit = 15 * time.Second
	// failoverLimit is how long writes may fail after the loss of a server that the cluster tolerates, on a LAN.
	failoverLimit = 15 * time.Second
)

// checkQuorumClaims checks doctor at every running server during a fault that began at a time. It must not claim
// a lost quorum where writes work. If it still claims to tolerate a failure after noticeLimit, each server is lost in turn.
func (w *world) checkQuorumClaims(ctx context.Context, began time.Time) error {
	noticed := began.Add(noticeLimit + w.network.roundTrips(20))
	for {
		overdue := time.Now().After(noticed)
		claim, err := w.toleranceClaim(ctx)
		switch {
		case err != nil || claim == "":
			return err
		case overdue:
			return w.loseEach(ctx, claim)
		case !sleep.For(ctx, time.Second):
			return ctx.Err()
		}
	}
}

// running returns the members whose processes run.
func (c *cluster) running() []*node {
	return slices.DeleteFunc(c.members(), func(n *node) bool { return !n.runs() })
}

// toleranceClaim is toleranceClaimAt for all running servers, and returns any one claim.
func (w *world) toleranceClaim(ctx context.Context) (string, error) {
	servers := w.running()
	claims, errs := make([]string, len(servers)), make([]error, len(servers))
	var wg sync.WaitGroup
	for i, n := range servers {
		wg.Go(func() { claims[i], errs[i] = w.toleranceClaimAt(ctx, n) })
	}
	wg.Wait()
	return cmp.Or(claims...), errors.Join(errs...)
}

// toleranceClaimAt quotes doctor at a server if it claims to tolerate a failure, and otherwise returns "". A false claim of
// a lost quorum is a violation.
func (w *world) toleranceClaimAt(ctx context.Context, n *node) (string, error) {
	before, _ := w.status(ctx, n) // a server that does not respond has no leader
	findings, err := w.doctor(ctx, n)
	if err != nil {
		return "", err
	}
	for _, f := range findings {
		switch {
		case f.claimsTolerance():
			return quoteClaim(n, f), nil
		case f.claimsQuorumLoss() && before.GetLeaderId() != "" && w.writesInTerm(ctx, n, before.GetTerm()):
			return "", violated("%s, but %s led throughout and accepts writes from there", quoteClaim(n, f), before.GetLeaderId())
		}
	}
	return "", nil
}

func quoteClaim(n *node, f finding) string {
	return fmt.Sprintf("doctor at %s said %q", n.id, f.Message)
}

// writesInTerm reports whether a write at a server succeeds while the term is still the same. The leader of that term has
// then kept its quorum.
func (w *world) writesInTerm(ctx context.Context, n *node, term uint64) bool {
	return w.probeWrite(ctx, n) == nil && w.term(ctx) == term
}

// loseEach tries a claim of doctor: it loses each running server in turn, the leader first.
func (w *world) loseEach(ctx context.Context, claim string) error {
	leader, followers, err := w.followers(ctx)
	if err != nil {
		return violated("%s, but there is %v", claim, err)
	}
	for _, n := range append([]*node{leader}, followers...) {
		if !n.runs() {
			continue
		}
		if err := w.lose(ctx, n, claim); err != nil {
			return err
		}
	}
	return nil
}

// lose kills a server, requires a write without it, and starts it again.
func (w *world) lose(ctx context.Context, n *node, claim string) error {
	n.kill()
	limit := failoverLimit + w.network.roundTrips(50)
	what := fmt.Sprintf("%s, so a write succeeds without %s", claim, n.id)
	if err := until(ctx, limit, what, func() error { return w.writeAtLeader(ctx) }); err != nil {
		return err
	}
	if err := w.start(n); err != nil {
		return err
	}
	// A server that is cut off from the new leader never becomes ready, but it votes once it responds.
	return until(ctx, healLimit, n.id+" responds after its start", func() error {
		_, err := w.status(ctx, n)
		return err
	})
}

// writeAtLeader makes one attempt to find the leader and write there.
func (c *cluster) writeAtLeader(ctx context.Context) error {
	leader, err := c.leader(ctx, time.Second)
	if err != nil {
		return err
	}
	return c.probeWrite(ctx, leader)
}
