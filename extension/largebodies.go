package extension

import (
	"cmp"
	"context"
	"strconv"

	"github.com/musterhq/muster/wire"
)

// A request body is large if it has more than wire.MaxBody bytes. Large bodies have shares of Env.Memory of their
// own, so that they keep no smaller body waiting.
const (
	// defaultMemory stands in for an Env.Memory of 0.
	defaultMemory = 2 << 30
	// Env.Memory divided by these is the length of the longest body, and the size of the largest decoded one.
	bodyDivisor, decodedDivisor = 32, 4
)

// LargeBodies is a data plane's room for request bodies of more than wire.MaxBody bytes. It is safe for concurrent use.
type LargeBodies struct {
	memory int64
	// turn is full while one is being decoded.
	turn chan struct{}
}

func newLargeBodies(memory int64) *LargeBodies {
	return &LargeBodies{memory: cmp.Or(memory, defaultMemory), turn: make(chan struct{}, 1)}
}

// LargeBodies returns the host's room for them.
func (h *Host) LargeBodies() *LargeBodies { return h.largeBodies }

// Memory returns Env.Memory, or its default.
func (l *LargeBodies) Memory() int64 { return l.memory }

// Allow lets the steps read a body of up to limit bytes, or as many as the memory allows. limit is the value of
// wire.BodyLimitKey; any other text leaves wire.MaxBody.
func (l *LargeBodies) Allow(r *Request, limit string) {
	if limit == "" {
		return
	}
	if n, err := strconv.ParseInt(limit, 10, 64); err == nil {
		r.bodyLimit, r.largeBodies = min(n, l.memory/bodyDivisor, wire.MaxLargeBody), l
	}
}

// BodyLimit returns the length of the longest body that steps can read or set.
func (r *Request) BodyLimit() int64 { return max(r.bodyLimit, wire.MaxBody) }

// DecodeAlone calls decode when no other large body is being decoded. decode must only compute, and take no more than
// cost bytes. If the data plane can never spare them, the error is ErrTooLarge. If ctx ends first, it is that of ctx.
// The memory for held bodies bounds the requests that wait.
func (r *Request) DecodeAlone(ctx context.Context, cost int64, decode func() error) error {
	l := r.largeBodies
	if l == nil || cost > l.memory/decodedDivisor {
		return ErrTooLarge
	}
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
		return decode()
	case <-ctx.Done():
		return ctx.Err()
	}
}
