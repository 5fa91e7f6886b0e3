package raftstore

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
)

func TestNoMajorityError_CountsAnsweringVoters(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, shortTimeouts)
	mustApply(t, c.members[0].Store, repeatable(groupG()))
	left := c.members[2]
	for _, m := range c.members[:2] {
		m.stop()
	}
	testwait.Until(t, "its term to end", func() bool { return left.Leaderless() > left.cfg.ElectionTimeout }) // it may have got leadership from those
	ctx := testCtx(t)
	for what, call := range map[string]func() error{
		"a write": func() error { _, err := left.Apply(ctx, putService("g", "a", "")); return err },
		"a read":  func() error { return left.ReadIndex(ctx) },
		"a call":  func() error { _, err := left.CallLeader(ctx, true, nil); return err },
		"removal": func() error { return left.Remove(ctx, "s0", false) },
	} {
		err := call()
		var lost *NoMajorityError
		if !errors.As(err, &lost) || !errors.Is(err, ErrNoLeader) || lost.Answering != 1 || lost.Voters != 3 {
			t.Errorf("%s: %v", what, err)
		}
	}
	if ctx.Err() != nil {
		t.Error("a call waited for its caller's deadline")
	}
	// The way back is the usual one.
	c.restart(c.members[0])
	testwait.Until(t, "a write", func() bool {
		_, err := left.Apply(testCtx(t), putService("g", "a", ""))
		return err == nil
	})
}
