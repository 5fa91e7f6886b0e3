package gateway

import "sync"

// bodyMemory is the memory that one request has taken for bodies. It is safe for concurrent use, because a
// transport may read a body after its request has ended. A nil bodyMemory has no limit.
type bodyMemory struct {
	from *admission

	mu    sync.Mutex
	taken int64
	ended bool
}

// freeBody is how much of a body requestCost covers, so that large bodies cannot crowd out small ones.
const freeBody = 16 << 10

// take reports whether n more bytes fit into the budget for bodies, and takes them if so.
func (l *bodyMemory) take(n int) bool { return l.add(int64(n), needed) }

// takeSpare is take for what the request can do without.
func (l *bodyMemory) takeSpare(n int) bool { return l.add(int64(n), spare) }

// takeLarge is take for a body of more than wire.MaxBody bytes that plugins read or set. It leaves room for smaller ones.
func (l *bodyMemory) takeLarge(n int) bool { return l.add(int64(n), large) }

// purpose says why a request takes memory.
type purpose int

const (
	needed purpose = iota
	spare
	large
)

func (l *bodyMemory) add(n int64, why purpose) bool {
	if l == nil || l.from == nil || n <= 0 {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return false
	}
	a, budget := l.from, int64(bodyShare)
	switch why {
	case spare:
		budget = spareBodyShare
	case large:
		budget = largeBodyShare
	}
	if held := a.held.Add(n); (a.maxMemory > 0 && held > a.share(budget)) || (why == spare && a.lacksMemory(n, spareShare) != noShortage) {
		a.shed(bodies)
	} else if a.charge(n) {
		l.taken += n
		return true
	}
	a.held.Add(-n)
	return false
}

// release returns n bytes to the budget, but no more than were taken.
func (l *bodyMemory) release(n int) {
	if l == nil || n <= 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseLocked(min(int64(n), l.taken))
}

// end returns all that was taken.
func (l *bodyMemory) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseLocked(l.taken)
	l.ended = true
}

func (l *bodyMemory) releaseLocked(n int64) {
	if n > 0 {
		l.taken -= n
		l.from.held.Add(-n)
		l.from.charged.Add(-n)
	}
}

// growBody returns b with room for n more bytes and no more than limit in all, or false if take refuses the
// capacity beyond freeBody.
func growBody(b []byte, n, limit int, take func(int) bool) ([]byte, bool) {
	if len(b)+n <= cap(b) {
		return b, true
	}
	size := min(max(2*cap(b), len(b)+n), limit)
	if !take(size - max(cap(b), freeBody)) {
		return b, false
	}
	return append(make([]byte, 0, size), b...), true
}
