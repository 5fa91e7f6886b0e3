package gateway

import (
	"container/list"
	"crypto/sha256"
	"errors"
	"math"
	"strings"
	"sync"
	"time"

	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
)

// bucket is a token bucket. It refills continuously with take, or at the end of each window with takeInWindow.
// It is safe for concurrent use.
type bucket struct {
	max, rate float64       // tokens; tokens a second
	window    time.Duration // 0 unless it is the counter of a limit-count
	now       func() time.Time

	mu     sync.Mutex
	tokens float64
	at     time.Time // of the last refill
}

func newBucket(tb *typev3.TokenBucket, now func() time.Time) (*bucket, error) {
	perFill := 1.0
	if tb.GetTokensPerFill() != nil {
		perFill = float64(tb.GetTokensPerFill().GetValue())
	}
	interval := tb.GetFillInterval().AsDuration()
	if tb.GetMaxTokens() == 0 || perFill == 0 || interval <= 0 {
		return nil, errors.New("a token bucket needs max_tokens, tokens_per_fill and fill_interval above 0")
	}
	limit := float64(tb.GetMaxTokens())
	return &bucket{max: limit, rate: perFill / interval.Seconds(), now: now, tokens: limit, at: now()}, nil
}

// like returns a full bucket of the same size and rate.
func (b *bucket) like() *bucket {
	return &bucket{max: b.max, rate: b.rate, window: b.window, now: b.now, tokens: b.max, at: b.now()}
}

func (b *bucket) same(o *bucket) bool { return b.max == o.max && b.rate == o.rate }

// take takes a token and reports whether there was one.
func (b *bucket) take() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refill()
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}

// quota is what the X-RateLimit headers say. reset is in seconds.
type quota struct{ limit, remaining, reset int }

// takeInWindow counts a request in a fixed window, which begins with its first request. It reports whether the
// request is within the limit, and what then remains of the window.
func (b *bucket) takeInWindow() (left quota, allowed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	if b.tokens == b.max || now.Sub(b.at) >= b.window {
		b.tokens, b.at = b.max, now
	}
	if allowed = b.tokens >= 1; allowed {
		b.tokens--
	}
	return quota{int(b.max), int(b.tokens), int(math.Ceil((b.window - now.Sub(b.at)).Seconds()))}, allowed
}

// remaining returns the whole tokens that are left, and when there are none the
// seconds until the next.
func (b *bucket) remaining() quota {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refill()
	if b.tokens < 1 {
		return quota{limit: int(b.max), reset: int(math.Ceil((1 - b.tokens) / b.rate))}
	}
	return quota{limit: int(b.max), remaining: int(b.tokens)}
}

func (b *bucket) refill() {
	now := b.now()
	if d := now.Sub(b.at); d > 0 {
		b.tokens = min(b.max, b.tokens+d.Seconds()*b.rate)
		b.at = now
	}
}

// wildcardDescriptors is a descriptor with entries that match any value. Each
// combination of values has a bucket of its own; beyond capacity the least recently used
// is dropped. It is safe for concurrent use.
type wildcardDescriptors struct {
	model *bucket // a full one

	mu       sync.Mutex
	capacity int
	buckets  map[string]*list.Element // of wildcardBucket
	recent   *list.List               // most recently used first
}

type wildcardBucket struct {
	key    string
	bucket *bucket
}

func newWildcardDescriptors(model *bucket, capacity int) *wildcardDescriptors {
	return &wildcardDescriptors{
		model: model, capacity: max(capacity, 1),
		buckets: map[string]*list.Element{}, recent: list.New(),
	}
}

func (w *wildcardDescriptors) withCapacity(capacity int) *wildcardDescriptors {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.capacity = max(capacity, 1)
	return w
}

// bucket returns the bucket of a combination of values.
func (w *wildcardDescriptors) bucket(key string) *bucket {
	if len(key) >= sha256.Size { // clients choose the length, and capacity counts only the buckets
		sum := sha256.Sum256([]byte(key))
		key = string(sum[:])
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if e, ok := w.buckets[key]; ok {
		w.recent.MoveToFront(e)
		return e.Value.(wildcardBucket).bucket
	}
	for w.recent.Len() >= w.capacity {
		oldest := w.recent.Back()
		w.recent.Remove(oldest)
		delete(w.buckets, oldest.Value.(wildcardBucket).key)
	}
	b := w.model.like()
	key = strings.Clone(key)
	w.buckets[key] = w.recent.PushFront(wildcardBucket{key, b})
	return b
}
