package gateway

import "sync"

// allowance is the memory that one request has taken for bodies. It is safe for concurrent use, because a
// transport may read a body after its request has ended. A nil allowance has no limit.
type allowance struct {
	from *admission

	mu    sync.Mutex
	taken int64
	ended bool
}

// freeBody is how much of a body requestCost covers, so that large bodies cannot crowd out small ones.
const freeBody = 16 << 10

// take reports whether n more bytes fit into the budget for bodies, and takes them if so.
func (l *allowance) take(n int) bool {
	if l == nil || l.from == nil || n <= 0 {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	a, size := l.from, int64(n)
	if l.ended {
		return false
	}
	if held := a.held.Add(size); a.maxMemory > 0 && held > a.share(bodyShare) {
		a.shed(bodies)
	} else if a.charge(size) {
		l.taken += size
		return true
	}
	a.held.Add(-size)
	return false
}

// grow returns b with room for n more bytes and no more than limit in all, or false if that does not fit into
// the budget. The first free bytes of its capacity do not count.
func (l *allowance) grow(b []byte, n, limit, free int) ([]byte, bool) {
	if len(b)+n <= cap(b) {
		return b, true
	}
	size := min(max(2*cap(b), len(b)+n), limit)
	if !l.take(size - max(cap(b), free)) {
		return nil, false
	}
	return append(make([]byte, 0, size), b...), true
}

// end returns all that was taken.
func (l *allowance) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.taken > 0 {
		l.from.held.Add(-l.taken)
		l.from.charged.Add(-l.taken)
	}
	l.taken, l.ended = 0, true
}
