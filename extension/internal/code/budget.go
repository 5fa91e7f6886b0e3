package code

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
)

// Each scope's code has the budget of a request once, and takes it in slices.
const (
	// stepSlice is how many steps code takes at a time. Only the first slice needs no processor of the capacity.
	stepSlice = 100_000
	// byteSlice is how many bytes code takes at least at a time. The first slice is not counted, like the rest of a request.
	byteSlice = 32 << 10
)

// The limits of a process.
const (
	maxHeld = 256 << 20
	// Requests that have more than smallRequest bytes leave reserved bytes to the others.
	smallRequest, reserved = 1 << 20, 64 << 20
	// maxWait is how long code waits for a processor.
	maxWait = time.Second
)

var errOverloaded = errors.New("other code is using the data plane's memory or processors")

// capacity is what the code of all requests shares, so that code which runs away leaves room for other routes.
type capacity struct {
	processors chan struct{}
	held       atomic.Int64
}

func newCapacity() *capacity {
	return &capacity{processors: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))}
}

// budget is what one Lua state has taken of its limits and of the capacity.
type budget struct {
	capacity     *capacity
	steps, bytes int // beyond the first slices
	running      bool
}

// refill gives a state more steps or bytes, unless it has reached its limit.
func (b *budget) refill(ctx context.Context, s *lua.State) error {
	if more := max(-s.Bytes, byteSlice); s.Bytes < 0 && byteSlice+b.bytes-s.Bytes <= luaapi.RequestBytes {
		limit := int64(maxHeld)
		if b.bytes += more; b.bytes > smallRequest {
			limit -= reserved
		}
		if b.capacity.held.Add(int64(more)) > limit {
			return errOverloaded
		}
		s.Bytes += more
	}
	if more := max(-s.Steps, stepSlice); s.Steps < 0 && stepSlice+b.steps-s.Steps <= luaapi.RequestSteps {
		b.steps, s.Steps = b.steps+more, s.Steps+more
		return b.takeTurn(ctx)
	}
	return nil
}

// takeTurn waits for a processor, behind the code that is waiting already.
func (b *budget) takeTurn(ctx context.Context) error {
	b.pause()
	timer := time.NewTimer(maxWait)
	defer timer.Stop()
	select {
	case b.capacity.processors <- struct{}{}:
		b.running = true
		return ctx.Err()
	case <-timer.C:
		return errOverloaded
	case <-ctx.Done():
		return ctx.Err()
	}
}

// pause gives the processor back, if the code has one.
func (b *budget) pause() {
	if b.running {
		<-b.capacity.processors
		b.running = false
	}
}

// release gives the memory back.
func (b *budget) release() {
	b.capacity.held.Add(-int64(b.bytes))
	b.bytes = 0
}
