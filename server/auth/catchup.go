package auth

import (
	"context"
	"sync/atomic"
	"time"
)

// catchUpTimeout bounds how long a server that is cut off delays the refusal of a key. It covers an election.
const catchUpTimeout = 2500 * time.Millisecond

// catchUp lets callers with unknown keys share reads of the leader's index. Strangers so cause one at a time.
type catchUp struct {
	turn  chan struct{}
	begun atomic.Uint64 // the number of the newest read
	// succeeded is the number of the newest read that succeeded. Whoever has the turn may use it.
	succeeded uint64
}

// wait reports whether the store has everything that was committed before the call.
func (u *catchUp) wait(ctx context.Context, store Store) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	before := u.begun.Load()
	select {
	case u.turn <- struct{}{}:
		defer func() { <-u.turn }()
	case <-ctx.Done():
		return false
	}
	if u.succeeded <= before {
		if n := u.begun.Add(1); store.ReadIndex(ctx) == nil {
			u.succeeded = n
		}
	}
	return u.succeeded > before
}
