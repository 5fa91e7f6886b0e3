package limits

import (
	"context"
	"sync"
)

// running counts the requests of limit-conn with policy local. It outlives configurations, so that a changed
// limit still knows the requests that run, and holds only callers that have some.
type running struct {
	mu sync.Mutex
	of map[[16]byte]int64
}

// runningStore is a limit on them.
type runningStore struct {
	*running
	most int64
}

func (s runningStore) take(_ context.Context, k key) (verdict, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.of[k.hash] >= s.most {
		return verdict{}, nil
	}
	s.of[k.hash]++
	return verdict{passed: true, release: func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.of[k.hash]--; s.of[k.hash] == 0 {
			delete(s.of, k.hash)
		}
	}}, nil
}

// Close implements io.Closer.
func (runningStore) Close() error { return nil }
