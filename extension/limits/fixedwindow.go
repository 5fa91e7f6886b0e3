package limits

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

// maxCallers bounds the windows of one counter, as the data planes' own filters bound their buckets. Each counter has its own
// bound, so that a flood of keys on one route resets no other limit.
const maxCallers = 65536

// windowsStep is the step wire.LimitWindows.
type windowsStep struct {
	all *limits
	id  string
}

// Request implements extension.Step.
func (s windowsStep) Request(ctx context.Context, r *extension.Request) *extension.Response {
	config := s.all.host.Recent(limitCount, s.id)
	if s.id == wire.WindowsID {
		config = s.all.host.Get(limitCount, wire.WindowsID+s.all.ownerOf(limitCount, r))
	}
	l, found := config.(*limit)
	if !found {
		return nil
	}
	r.Header.Set(wire.WindowedHeader, "1")
	return l.Request(ctx, r)
}

// windows holds the counters of limit-count with policy local. A counter lives while some configuration has it, so it
// outlives changes of other fields, and limits with one group name share it.
type windows struct {
	mu sync.Mutex
	of map[counterID]*counter
}

type counterID struct {
	name          string
	count, window int64
}

func idOf(c *wire.LimitCounter) counterID { return counterID{c.Name, c.Count, c.Window} }

type counter struct {
	users int // guarded by the lock of windows

	mu      sync.Mutex
	callers *simplelru.LRU[[16]byte, *window] // nil before the first request
}

// window begins with a caller's first request.
type window struct {
	remaining int64
	end       time.Time
}

// windowsStore is the counters of one configuration.
type windowsStore struct {
	all      *windows
	counters map[counterID]*counter
}

func (w *windows) store(counters []wire.LimitCounter) *windowsStore {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := &windowsStore{all: w, counters: map[counterID]*counter{}}
	for i := range counters {
		id := idOf(&counters[i])
		if w.of[id] == nil {
			w.of[id] = &counter{}
		}
		s.counters[id] = w.of[id]
	}
	for _, c := range s.counters {
		c.users++
	}
	return s
}

func (s *windowsStore) take(_ context.Context, k key) (verdict, error) {
	c, now := s.counters[idOf(k.LimitCounter)], time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.callers == nil {
		c.callers, _ = simplelru.NewLRU[[16]byte, *window](maxCallers, nil) // the size is positive
	}
	for range 2 { // more than a request adds, so that memory follows the callers of one window
		if _, oldest, found := c.callers.GetOldest(); found && !now.Before(oldest.end) {
			c.callers.RemoveOldest()
		}
	}
	w, found := c.callers.Get(k.hash)
	if !found || !now.Before(w.end) {
		w = &window{remaining: k.Count, end: now.Add(time.Duration(k.Window) * time.Second)}
		c.callers.Add(k.hash, w)
	}
	passed := w.remaining > 0
	if passed {
		w.remaining--
	}
	return verdict{passed: passed, remaining: w.remaining, wait: w.end.Sub(now)}, nil
}

// Close implements io.Closer.
func (s *windowsStore) Close() error {
	s.all.mu.Lock()
	defer s.all.mu.Unlock()
	for id, c := range s.counters {
		if c.users--; c.users == 0 {
			delete(s.all.of, id)
		}
	}
	return nil
}
