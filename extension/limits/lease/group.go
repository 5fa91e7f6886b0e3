package lease

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Parent sends a request to the relay or server above. It fills in who asks.
type Parent func(context.Context, *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error)

// Call sends a request over the connection of an xDS subscription.
func Call(ctx context.Context, borrow func() (grpc.ClientConnInterface, func(failed bool), error), req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
	conn, release, err := borrow()
	if err != nil {
		return nil, err
	}
	defer release(false) // the subscription judges the connection
	return musterv1.NewLeaseServiceClient(conn).Lease(ctx, req)
}

// callTimeout bounds a call of the parent.
const callTimeout = 2 * time.Second

// Group holds the leases of one group in one process. Its methods are safe for concurrent use, and only
// Run waits for the network.
type Group struct {
	parent  Parent
	log     *slog.Logger
	started time.Time
	warned  bool // only for renew

	mu     sync.Mutex
	ledger *ledger
}

// NewGroup returns the Group of a data plane. Until Run has reached the parent, it counts alone.
func NewGroup(parent Parent, log *slog.Logger) *Group { return newGroup(parent, log, true) }

func newGroup(parent Parent, log *slog.Logger, dataPlane bool) *Group {
	return &Group{parent: parent, log: log, started: time.Now(), ledger: newLedger(rand.Uint64(), dataPlane)}
}

// now does not jump when the machine's clock is set.
func (g *Group) now() time.Duration {
	return time.Duration(g.started.UnixNano()) + time.Since(g.started)
}

// Take counts a request. While the data plane is cut off it keeps to its last share of the budget, or
// with degrade to the whole budget.
func (g *Group) Take(b Budget, degrade bool) Verdict {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.ledger.take(g.now(), b, degrade)
}

// Release ends a request that passed a budget without a period.
func (g *Group) Release(b Budget) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ledger.release(b)
}

// Run renews the leases until ctx ends, or until needed reports false. It may be called again afterwards.
func (g *Group) Run(ctx context.Context, needed func() bool) {
	tick := time.NewTicker(busyInterval)
	defer tick.Stop()
	for ctx.Err() == nil && needed() {
		g.renew(ctx)
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

func (g *Group) renew(ctx context.Context) {
	g.mu.Lock()
	req := g.ledger.tick(g.now())
	g.mu.Unlock()
	if req == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := g.parent(ctx, req)
	g.mu.Lock()
	if err == nil {
		g.ledger.accept(g.now(), resp)
	}
	cutOff := g.ledger.cutOff(g.now()) && time.Since(g.started) > g.ledger.term()
	g.mu.Unlock()
	switch {
	case cutOff && !g.warned:
		g.log.Warn("no leases from the leader; limits with policy group are counted separately by each data plane", "error", err)
	case !cutOff && g.warned:
		g.log.Info("leases from the leader are available again")
	}
	g.warned = cutOff
}
