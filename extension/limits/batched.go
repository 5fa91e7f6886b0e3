package limits

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// maxBatched is how many callers a limit counts between syncs. Requests of others ask Redis.
const maxBatched = 1 << 13

// batched is limit-count with sync_interval. A caller's first request asks Redis; the next are counted
// here, and added to Redis once in each interval.
type batched struct {
	redis   *redisStore
	stop    context.CancelFunc
	syncing sync.WaitGroup

	mu      sync.Mutex
	callers map[key]*caller
}

type caller struct {
	remaining, unsent int64
	ends              time.Time
	active            bool // since the last sync
}

func newBatched(s *redisStore) *batched {
	ctx, stop := context.WithCancel(context.Background())
	b := &batched{redis: s, stop: stop, callers: map[key]*caller{}}
	b.syncing.Go(func() {
		tick := time.NewTicker(seconds(s.config.SyncInterval))
		defer tick.Stop()
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-tick.C:
			}
			b.sync(ctx)
		}
	})
	return b
}

func (b *batched) take(ctx context.Context, k key) (verdict, error) {
	if v, known := b.takeHere(k); known {
		return v, nil
	}
	v, err := b.redis.take(ctx, k)
	if err != nil {
		return v, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if c := b.callers[k]; c != nil { // another request has asked, too
		c.remaining = max(0, min(c.remaining, v.remaining-c.unsent))
	} else if len(b.callers) < maxBatched {
		b.callers[k] = &caller{remaining: v.remaining, ends: time.Now().Add(v.wait)}
	}
	return v, nil
}

func (b *batched) takeHere(k key) (v verdict, known bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c := b.current(k)
	if c == nil {
		return v, false
	}
	if c.active, v.passed = true, c.remaining > 0; v.passed {
		c.remaining--
		c.unsent++
	}
	v.remaining, v.wait = c.remaining, max(0, time.Until(c.ends))
	return v, true
}

// current returns a caller, or nil. It forgets one whose fixed window has ended, with the requests that
// were not sent. To a sliding window they still matter. It needs the lock.
func (b *batched) current(k key) *caller {
	c := b.callers[k]
	if c != nil && !time.Now().Before(c.ends) && (c.unsent == 0 || !b.redis.slides()) {
		delete(b.callers, k)
		return nil
	}
	return c
}

func (b *batched) sync(ctx context.Context) {
	ctx, cancel := b.redis.bound(ctx)
	defer cancel()
	type report struct {
		key
		*redis.Cmd
	}
	pipe, sent := b.redis.client.Pipeline(), map[*caller]report{}
	b.mu.Lock()
	for k := range b.callers {
		c := b.current(k)
		if c == nil || !c.active {
			delete(b.callers, k)
			continue
		}
		sent[c] = report{k, b.redis.script.EvalSha(ctx, pipe, b.redis.name(k), withTime(b.redis.window(k, c.unsent, 0))...)}
		c.unsent, c.active = 0, false
	}
	b.mu.Unlock()
	_, _ = pipe.Exec(ctx) // each command has its error
	b.mu.Lock()
	defer b.mu.Unlock()
	for c, r := range sent {
		v, err := verdictOf(r.Cmd)
		if err != nil {
			delete(b.callers, r.key) // its next request asks Redis, which loads the script or reports the fault
			continue
		}
		c.remaining, c.ends = max(0, v.remaining-c.unsent), time.Now().Add(v.wait)
	}
}

func (b *batched) Close() error {
	b.stop()
	b.syncing.Wait()
	return b.redis.Close()
}
