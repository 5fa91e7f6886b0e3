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
	for current := defaultPercent; ; {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		before := samples[1].Value.Uint64()
		metrics.Read(samples)
		next := p.percent(samples[0].Value.Uint64(), samples[1].Value.Uint64()-before)
		if next == current {
			continue
		}
		debug.SetGCPercent(next)
		if current = next; next == p.Least && next < defaultPercent {
			runtime.GC() // a sync.Pool keeps its buffers through one collection
			debug.FreeOSMemory()
		}
	}
}
