package limits

import (
	"context"
	"encoding/binary"
	"math"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/limits/lease"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// leases takes leases while the data plane has a limit with policy group.
type leases struct {
	group  *lease.Group
	limits atomic.Int64
	added  chan struct{}
}

func newLeases(h *extension.Host) *leases {
	parent := func(ctx context.Context, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
		req.Group, req.Node = h.Group, h.NodeID
		return lease.Call(ctx, h.Control, req)
	}
	return &leases{group: lease.NewGroup(parent, h.Logger), added: make(chan struct{}, 1)}
}

func (l *leases) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.added:
			l.group.Run(ctx, func() bool { return l.limits.Load() > 0 })
		}
	}
}

func (l *leases) store(plugin string, config *wire.Limit) *groupStore {
	l.limits.Add(1)
	select {
	case l.added <- struct{}{}:
	default:
	}
	return &groupStore{l, plugin, config}
}

type groupStore struct {
	*leases
	plugin string
	config *wire.Limit
}

func (s *groupStore) take(_ context.Context, k key) (verdict, error) {
	b := s.budget(k)
	got := s.group.Take(b, s.config.Degrade)
	v := verdict{passed: got.Passed, remaining: got.Remaining}
	if s.plugin == limitCount {
		v.wait = got.Reset
	}
	if s.plugin == limitConn && v.passed {
		v.release = func() { s.group.Release(b) }
	}
	return v, nil
}

func (s *groupStore) budget(k key) lease.Budget {
	id, c := binary.BigEndian.Uint64(k.hash[:]), s.config
	switch s.plugin {
	case limitConn:
		return lease.Budget{ID: id, Size: c.Conn + int64(c.Burst)}
	case limitReq:
		// Whole requests come back, at most once a second: reports take some tenths of one.
		refill := math.Ceil(c.Rate)
		return lease.Budget{ID: id, Size: int64(refill + c.Burst), Refill: int64(refill), Period: seconds(refill / c.Rate)}
	}
	return lease.Budget{ID: id, Size: k.Count, Refill: k.Count, Period: time.Duration(k.Window) * time.Second}
}

func (s *groupStore) Close() error {
	s.limits.Add(-1)
	return nil
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
