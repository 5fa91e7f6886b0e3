package slots

import (
	"cmp"
	"context"
	"sync"

	"google.golang.org/grpc/status"
)

const (
	// PerOwner is how many slots each owner has.
	PerOwner = 4
	// Large is the size in bytes above which a request keeps its slot until it has ended.
	Large = 256 << 10
)

// Pool has a semaphore for each owner that holds or waits for a slot. The zero value is ready for use.
type Pool[Owner comparable] struct {
	// Size is how many slots each owner has; 0 means PerOwner.
	Size int

	mu     sync.Mutex
	owners map[Owner]*owned
}

type owned struct {
	taken chan struct{}
	calls int
}

// Take waits for a slot, in order of arrival, and returns the function that frees it. The error is a gRPC status.
func (p *Pool[Owner]) Take(ctx context.Context, owner Owner) (free func(), err error) {
	p.mu.Lock()
	if p.owners == nil {
		p.owners = map[Owner]*owned{}
	}
	o := p.owners[owner]
	if o == nil {
		o = &owned{taken: make(chan struct{}, cmp.Or(p.Size, PerOwner))}
		p.owners[owner] = o
	}
	o.calls++
	p.mu.Unlock()
	leave := func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if o.calls--; o.calls == 0 {
			delete(p.owners, owner)
		}
	}
	select {
	case o.taken <- struct{}{}:
		return func() { <-o.taken; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, status.FromContextError(ctx.Err()).Err()
	}
}

// Owners returns how many owners hold or wait for a slot.
func (p *Pool[Owner]) Owners() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.owners)
}
