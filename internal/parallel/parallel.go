package parallel

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// process has the cores of the whole process.
var process = pool{cores: func() int { return runtime.GOMAXPROCS(0) }}

// Run calls task once for each number from 0 to n-1, and returns when all calls have ended. It calls task(0) itself, and shares
// the other calls with a helper goroutine for each free core. Only task(0) may panic; Run then omits the calls that have not begun.
// A helper gives way only between calls, so each should take about a millisecond.
func Run(n int, task func(i int)) { process.run(n, task) }

// Occupy keeps helpers off one core until release is called. Work that others wait for calls it, whether or not it calls [Run].
func Occupy() (release func()) { return process.occupy() }

// pool counts who uses the cores.
type pool struct {
	cores func() int

	mu                sync.Mutex
	occupied, helpers int
}

func (p *pool) occupy() (release func()) {
	add := func(n int) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.occupied += n
	}
	add(1)
	return func() { add(-1) }
}

// free returns the number of unused cores, which may be negative. A caller of run needs one even without occupy. p.mu is held.
func (p *pool) free() int { return p.cores() - max(1, p.occupied) - p.helpers }

// hire counts up to most new helpers, and returns their number.
func (p *pool) hire(most int) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := max(0, min(most, p.free()))
	p.helpers += n
	return n
}

// dismiss reports whether a helper must end, because it is done or its core is needed. The helper then no longer counts.
func (p *pool) dismiss(done bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !done && p.free() >= 0 {
		return false
	}
	p.helpers--
	return true
}

func (p *pool) run(n int, task func(int)) {
	if n == 0 {
		return
	}
	var taken atomic.Int64 // the highest number that was given out
	step := func() (done bool) {
		i := int(taken.Add(1))
		if i < n {
			task(i)
		}
		return i >= n
	}
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer taken.Store(int64(n))
	for range p.hire(n - 1) {
		helpers.Go(func() {
			for done := false; !p.dismiss(done); done = step() {
				runtime.Gosched() // to goroutines that occupy no core, such as those of requests
			}
		})
	}
	task(0)
	for done := false; !done; {
		done = step()
	}
}
