package raftstore

import (
	"context"

	"github.com/hashicorp/raft"
)

// memberTurn is the right to check the members and then change them, without another change in between. Raft can
// refuse a change that is based on an outdated configuration, but reports 0 as the index of every configuration.
type memberTurn struct {
	s       *Store
	changed bool // await has taken over the end of the turn
}

// awaitMemberTurn waits until no other change of the members is under way. The caller must call end.
func (s *Store) awaitMemberTurn(ctx context.Context) (*memberTurn, error) {
	select {
	case s.memberTurn <- struct{}{}:
		return &memberTurn{s: s}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// await is Store.await for the turn's change. The turn lasts until raft has finished that, even if ctx ends first.
func (t *memberTurn) await(ctx context.Context, change raft.Future) error {
	t.changed = true
	return t.s.await(ctx, turnFuture{change, t.s})
}

func (t *memberTurn) end() {
	if !t.changed {
		<-t.s.memberTurn
	}
}

// turnFuture ends a turn when its Error returns, which is called once.
type turnFuture struct {
	raft.Future
	s *Store
}

func (f turnFuture) Error() error {
	defer func() { <-f.s.memberTurn }()
	return f.Future.Error()
}
