package code

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/wire"
)

// Each call of code has a new budget, and takes it in slices.
const (
	// stepSlice is how many steps code takes at a time. Only the first slice of a call needs no processor of the capacity.
	stepSlice = 100_000
	// A response can have any number of parts, so the first slice of body_filter is in proportion to the part.
	stepsPerPart, stepsPerByte = 2000, 16
	// byteSlice is how many bytes code takes at least at a time. A state's first slice is not counted, like the rest of a request.
	byteSlice = 32 << 10
	// maxGarbage is how many bytes a state allocates at most before it is recounted.
	maxGarbage = 4 << 20
	// What a call may use in addition for each byte of a large request body.
	stepsPerBodyByte, bytesPerBodyByte = 8, 8
)

// The limits of a process.
const (
	// Code can hold half of the process's memory, within these bounds.
	leastHeld, maxHeld = 64 << 20, 256 << 20
	// Requests that have more than smallRequest bytes leave a quarter of that to the others.
	smallRequest = 1 << 20
	// maxWait is how long code other than body_filter waits for a processor.
	maxWait = time.Second
)

var errOverloaded = errors.New("other code is using the data plane's memory or processors")

// capacity is what the code of all requests shares, so that code which runs away leaves room for other routes.
type capacity struct {
	processors chan struct{}
	held       atomic.Int64
	limit      int
}

// newCapacity takes the memory of the process, in bytes.
func newCapacity(memory int64) *capacity {
	return &capacity{processors: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), limit: int(min(max(memory/2, leastHeld), maxHeld))}
}

// limitFor returns how much all code may hold after a request has grown to some bytes.
func (c *capacity) limitFor(bytes int) int {
	if bytes > smallRequest {
		return c.unreserved()
	}
	return c.limit
}

// unreserved returns the most that large requests may fill, and the most that one program may hold.
func (c *capacity) unreserved() int { return c.limit / 4 * 3 }

// share is what all requests of one program have of the capacity.
type share struct {
	capacity *capacity
	// lane has its places in the line for the processors. So any number of its calls delay another program's by only one slice.
	lane chan struct{}
	held atomic.Int64
}

func (c *capacity) newShare() *share {
	return &share{capacity: c, lane: make(chan struct{}, cap(c.processors))}
}

// reservation is memory that a request has taken of the capacity.
type reservation struct {
	*share
	bytes int
}

// resize takes more memory, or gives some back. After an error the memory must still be released.
func (r *reservation) resize(bytes int) error {
	more := int64(bytes - r.bytes)
	if more == 0 {
		return nil
	}
	r.bytes = bytes
	ofAll, ofProgram := int(r.capacity.held.Add(more)), int(r.held.Add(more))
	if more > 0 && (ofAll > r.capacity.limitFor(bytes) || ofProgram > r.capacity.unreserved()) {
		return errOverloaded
	}
	return nil
}

// release gives all memory back.
func (r *reservation) release() { _ = r.resize(0) } // only growth fails

// budget is what one Lua state has taken of its limits and of the capacity.
type budget struct {
	reservation
	running bool
	// reachable is the memory that the state held when it was last counted.
	reachable int
	// bodyBytes is the length of a large request body that the code has read. Each call may do more for it.
	bodyBytes int

	// These belong to the current call. usedBefore is the state's memory at its start.
	stepsLeft, usedBefore int
	// patient is set if the call waits for a processor as long as its request lasts.
	patient bool
}

func newBudget(s *share) *budget { return &budget{reservation: reservation{share: s}} }

// used returns the memory that a state has been charged.
func (b *budget) used(s *lua.State) int { return byteSlice + b.bytes - s.Bytes }

// begin starts a call, whose first steps need no processor.
func (b *budget) begin(s *lua.State, firstSteps int) {
	s.Steps, b.stepsLeft = firstSteps, luaapi.RequestSteps+b.bodyBytes*stepsPerBodyByte-firstSteps
	b.usedBefore = b.used(s)
}

// allowBody raises the limits for a request body that the code reads.
func (b *budget) allowBody(bytes int) {
	if bytes > wire.MaxBody && bytes > b.bodyBytes {
		b.stepsLeft += (bytes - b.bodyBytes) * stepsPerBodyByte
		b.bodyBytes = bytes
	}
}

// refill gives a state more steps or bytes, unless its call has reached a limit.
func (b *budget) refill(ctx context.Context, s *lua.State) error {
	if s.Bytes < 0 {
		if err := b.takeBytes(s); err != nil {
			return err
		}
	}
	if more := max(-s.Steps, stepSlice); s.Steps < 0 && -s.Steps <= b.stepsLeft {
		b.stepsLeft, s.Steps = b.stepsLeft-more, s.Steps+more
		return b.takeTurn(ctx)
	}
	return nil
}

func (b *budget) takeBytes(s *lua.State) error {
	limit := min(b.usedBefore+luaapi.RequestBytes+b.bodyBytes*bytesPerBodyByte, b.capacity.limitFor(b.used(s)))
	switch left := limit - b.used(s); {
	case left >= 0:
		more := -s.Bytes + min(left, byteSlice)
		s.Bytes += more
		return b.resize(b.bytes + more)
	case b.bodyBytes > 0 && !b.patient:
		return bodyError{extension.ErrTooLarge}
	}
	return lua.ErrMemory
}

// recount gives back the memory that the code can no longer reach. It does so only once the state's charge has doubled, which keeps
// its work in proportion to that of the code.
func (b *budget) recount(r *luaapi.Request) error {
	s := r.State()
	if b.used(s)-b.reachable <= max(byteSlice, min(b.reachable, maxGarbage)) {
		return nil
	}
	// The count is a call of its own, so a state can keep as much as one call can allocate.
	b.begin(s, stepSlice)
	if err := r.Recount(); err != nil {
		return err
	}
	b.reachable, s.Bytes = b.used(s)-b.usedBefore, byteSlice
	return b.resize(b.reachable)
}

// takeTurn waits for a processor, behind the code that is waiting already.
func (b *budget) takeTurn(ctx context.Context) error {
	b.pause()
	if !b.patient {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, maxWait, errOverloaded)
		defer cancel()
	}
	select {
	case b.lane <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case b.capacity.processors <- struct{}{}:
		b.running = true
	case <-ctx.Done():
		<-b.lane
	}
	return context.Cause(ctx)
}

// pause gives the processor back, if the code has one.
func (b *budget) pause() {
	if b.running {
		<-b.capacity.processors
		<-b.lane
		b.running = false
	}
}
