package gctune

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

// Policy bounds how far the heap may grow between two collections. Within the bounds, it may grow by what the
// program allocated in the last second. Go's default is to let it double.
type Policy struct {
	// Least is the lower bound, in percent of the live heap. Below 100, the memory of a burst is also returned to the system when it ends.
	Least int
	// Extra is how many bytes the upper bound exceeds the live heap.
	Extra uint64
}

// Server is the policy of a server: under many writes, a small heap would be collected dozens of times a second.
func Server() Policy { return Policy{Least: defaultPercent, Extra: 32 << 20} }

// Agent is the policy of an agent: there is one beside each Envoy, and it is mostly idle.
func Agent() Policy { return Policy{Least: 40} }

const (
	defaultPercent = 100
	// mostPercent limits the overshoot of a heap that grows before the next adjustment.
	mostPercent = 400
	// step rounds percentages, because each change stops the world.
	step = 20
)

// percent returns GOGC for a live heap and the bytes that were allocated in the last second.
func (p Policy) percent(live, allocated uint64) int {
	if live == 0 { // before the first collection
		return defaultPercent
	}
	percent := min(100*min(allocated, live+p.Extra)/live, mostPercent)
	return max(p.Least, int(percent)/step*step)
}

// burst is the number of quiet seconds after which a burst of allocations is over; 0 outside a burst.
type burst int

// ended takes the figures of one second, and reports whether a burst ended with it. A large change comes in several
// parts, with pauses in which the data plane applies them.
func (b *burst) ended(live, allocated uint64) bool {
	if allocated > 1<<20+live/10 {
		*b = 3
		return false
	}
	was := *b
	*b = max(0, was-1)
	return was == 1
}

// Start applies a policy until stop is called.
func Start(p Policy) (stop func()) {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { p.run(done) })
	return func() { close(done); running.Wait() }
}

func (p Policy) run(done <-chan struct{}) {
	defer debug.SetGCPercent(defaultPercent)
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(samples)
	var burst burst
	for current := defaultPercent; ; {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		before := samples[1].Value.Uint64()
		metrics.Read(samples)
		live, allocated := samples[0].Value.Uint64(), samples[1].Value.Uint64()-before
		if next := p.percent(live, allocated); next != current {
			debug.SetGCPercent(next)
			current = next
		}
		if burst.ended(live, allocated) && p.Least < defaultPercent {
			runtime.GC() // a sync.Pool keeps its buffers through one collection
			debug.FreeOSMemory()
		}
	}
}
