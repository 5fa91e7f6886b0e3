package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// copyFaults start a copy of a running server on another host, as when a VM is cloned.
func copyFaults() []fault {
	return []fault{
		{row: "22", name: "copy of a follower at a new address", weight: 1, run: copyFollower},
		{row: "22", name: "copy of the leader with its address", weight: 1, run: copyLeader},
	}
}

// isCopy is what a copy says when it exits.
const isCopy = "is a copy"

// copyLimit is how long a copy may run.
const copyLimit = 15 * time.Second

func copyFollower(ctx context.Context, w *world, random *rand.Rand) error {
	_, followers, err := w.followers(ctx)
	if err != nil {
		return err
	}
	return w.runCopy(ctx, pick(random, followers), w.free[0])
}

func copyLeader(ctx context.Context, w *world, _ *rand.Rand) error {
	leader, err := w.leader(ctx, healLimit)
	if err != nil {
		return err
	}
	return w.runCopy(ctx, leader, leader.host)
}

// runCopy starts a copy on a free host, with the Raft address of the host advertised. The copy must exit and say
// why, and the original must keep its address and its vote.
func (w *world) runCopy(ctx context.Context, original *node, advertised *host) (err error) {
	clone := &node{
		program: program{id: original.id, log: filepath.Join(w.dir, fmt.Sprintf("%s-copy.log", original.id))},
		host:    w.free[0], advertised: advertised, dir: original.dir, boot: original.boot, join: original.join, token: original.token,
	}
	defer func() {
		clone.kill()
		err = errors.Join(err, clone.wipe())
	}()
	if err := copyData(ctx, original, clone); err != nil {
		return err
	}
	// On a busy machine, the pause for the copying can cost the leader its term.
	if err := w.heal(ctx); err != nil {
		return err
	}
	limit := copyLimit + w.network.firstLookup()
	keeps := func(ctx context.Context) error { return w.keepsSeat(ctx, original) }
	broken := w.endure(ctx, tolerance{least: limit, also: keeps}, func() error { return w.start(clone) })
	deaths := strings.Join(clone.takeDeaths(), "\n")
	switch {
	case clone.runs():
		return errors.Join(broken, violated("row 22: the copy of %s still runs after %s: %s", original.id, limit, clip(clone.lastRun(), 3000)))
	case !strings.Contains(deaths, "exit status") || !strings.Contains(clone.lastRun(), isCopy):
		return errors.Join(broken, violated("row 22: the copy of %s did not fail with %q: %s", original.id, isCopy, deaths))
	}
	return broken
}

// copyData copies the data of a running server as it is at one moment.
func copyData(ctx context.Context, from, to *node) error {
	if err := errors.Join(to.wipe(), from.signal(syscall.SIGSTOP)); err != nil {
		return err
	}
	out, err := exec.CommandContext(ctx, "cp", "-a", from.backingDir(), to.backingDir()).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("copy the data of %s: %w: %s", from.id, err, out)
	}
	return errors.Join(err, from.signal(syscall.SIGCONT))
}

// keepsSeat returns nil if the leader lists a server as a voter at its own address.
func (c *cluster) keepsSeat(ctx context.Context, n *node) error {
	leader, err := c.leader(ctx, healLimit)
	if err != nil {
		return err
	}
	peer, err := c.peer(ctx, leader, n.id)
	if want := c.network.advertised(n.host, raftPort); err == nil && (peer.GetAddress() != want || !peer.GetVoter()) {
		return fmt.Errorf("%s lists {%v}, want a voter at %s", leader.id, peer, want)
	}
	return err
}

// peer returns what a server knows about a member.
func (c *cluster) peer(ctx context.Context, at *node, id string) (*musterv1.Peer, error) {
	conn, err := c.conn(at)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.auth(ctx), probeLimit)
	defer cancel()
	resp, err := musterv1.NewClusterServiceClient(conn).ListPeers(ctx, &musterv1.ListPeersRequest{})
	if err != nil {
		return nil, fmt.Errorf("list the peers of %s: %w", at.id, err)
	}
	for _, p := range resp.GetPeers() {
		if p.GetId() == id {
			return p, nil
		}
	}
	return nil, fmt.Errorf("%s does not list %s", at.id, id)
}
