package plugins

import (
	"crypto/sha256"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// store keeps values for a time. When it is full it drops those that were not used for longest.
type store[V any] struct {
	mu      sync.Mutex
	room    int // in bytes
	entries *simplelru.LRU[storeKey, stored[V]]
}

type stored[V any] struct {
	value V
	size  int
	until time.Time
}

// storeKey is a hash, so that keys have one size and hold no token.
type storeKey [sha256.Size]byte

func keyOf(parts ...string) storeKey { return sha256.Sum256(fmt.Appendf(nil, "%q", parts)) }

// entryBytes is about what an entry takes beside its value.
const entryBytes = 512

func newStore[V any](bytes int) *store[V] {
	s := &store[V]{room: bytes}
	s.entries, _ = simplelru.NewLRU(math.MaxInt, func(_ storeKey, e stored[V]) { s.room += e.size }) // the size is valid
	return s
}

func (s *store[V]) get(key storeKey) (V, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e, _ := s.entries.Get(key)
	return e.value, time.Now().Before(e.until)
}

func (s *store[V]) put(key storeKey, value V, size int, ttl float64) {
	if !(ttl > 0) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.add(key, value, size, ttl)
}

// update atomically replaces a value, or the zero value, with one that does not expire, and returns that.
func (s *store[V]) update(key storeKey, size int, next func(V) V) V {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, _ := s.entries.Peek(key)
	value := next(old.value)
	s.add(key, value, size, math.MaxInt32)
	return value
}

// add needs the lock.
func (s *store[V]) add(key storeKey, value V, size int, ttl float64) {
	s.entries.Remove(key)
	s.entries.Add(key, stored[V]{value, size + entryBytes, time.Now().Add(inSeconds(ttl))})
	for s.room -= size + entryBytes; s.room < 0; {
		s.entries.RemoveOldest()
	}
}

// remove reports whether there was a value.
func (s *store[V]) remove(key storeKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.entries.Remove(key)
}

// inSeconds converts a number, limited to what every duration can hold.
func inSeconds(n float64) time.Duration {
	return time.Duration(min(n, math.MaxInt32) * float64(time.Second))
}
