package lease

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// step is the simulation's unit of time, and how long an answer travels.
const step = 10 * time.Millisecond

// process is a server, relay or data plane.
type process struct {
	*ledger
	parent    *process
	skew      time.Duration // of its clock
	cut, deaf bool          // its requests are lost; the answers are
	inbox     *musterv1.LeaseResponse
}

// tree is three servers, of which the first leads, with relays and data planes.
type tree struct {
	t                       *testing.T
	random                  *rand.Rand
	now                     time.Duration
	servers, relays, planes []*process
	phases                  [busyInterval / step][]*process
	waiting                 []*process
	weights                 []float64 // of the data planes' load, summed up
	degrade                 bool
}

// newTree puts ten data planes below servers and relays alike, and more than ten below the relays. The
// nth of each ten has 1/n of the first's load. Clocks differ by up to an hour.
func newTree(t *testing.T, relays, planes int) *tree {
	w := &tree{t: t, random: rand.New(rand.NewPCG(1, 2)), now: 400_000 * time.Hour}
	add := func(to *[]*process, parent *process) {
		p := &process{ledger: newLedger(w.random.Uint64(), to == &w.planes), parent: parent, skew: time.Duration(w.random.Int64N(int64(time.Hour)))}
		phase := w.random.IntN(len(w.phases))
		*to, w.phases[phase] = append(*to, p), append(w.phases[phase], p)
	}
	for range 3 {
		add(&w.servers, nil)
	}
	w.elect(0)
	for i := range relays {
		add(&w.relays, w.servers[(i+1)%3])
	}
	parents, sum := w.relays, 0.0
	if planes <= 10 {
		parents = slices.Concat(w.relays, w.servers)
	}
	for i := range planes {
		add(&w.planes, parents[i%len(parents)])
		sum += 1 / float64(i%10+1)
		w.weights = append(w.weights, sum)
	}
	w.wait(6 * time.Second)
	return w
}

func (w *tree) elect(leader int) {
	for i, s := range w.servers {
		s.root, s.parent = i == leader, w.servers[leader]
	}
}

func (w *tree) wait(d time.Duration) {
	for range d / step {
		w.now += step
		for _, p := range w.waiting {
			p.accept(w.now+p.skew, p.inbox)
		}
		w.waiting = nil
		for _, p := range w.phases[int(w.now/step)%len(w.phases)] {
			req := p.tick(w.now + p.skew)
			if req == nil || p.cut {
				continue
			}
			var err error
			if p.inbox, err = p.parent.answer(w.now+p.parent.skew, req); err != nil {
				w.t.Fatal(err)
			}
			if !p.deaf {
				w.waiting = append(w.waiting, p)
			}
		}
	}
}

// burst sends n requests at once, and returns how many passed.
func (w *tree) burst(p *process, b Budget, n int) (passed int) {
	for range n {
		if p.take(w.now+p.skew, b, w.degrade).Passed {
			passed++
		}
	}
	return passed
}

func (w *tree) pick() *process {
	i, _ := slices.BinarySearch(w.weights, w.random.Float64()*w.weights[len(w.weights)-1])
	return w.planes[i]
}

// load sends requests to random data planes, and returns how many passed.
func (w *tree) load(b Budget, perSecond int, d time.Duration) (passed int) {
	sent := 0
	for at := time.Duration(0); at < d; at += step {
		for ; time.Duration(sent)*time.Second < (at+step)*time.Duration(perSecond); sent++ {
			passed += w.burst(w.pick(), b, 1)
		}
		w.wait(step)
	}
	return passed
}

func (w *tree) expect(what string, got, low, high int) {
	w.t.Helper()
	if w.t.Logf("%s: %d", what, got); got < low || got > high {
		w.t.Errorf("%s: %d passed, want %d to %d", what, got, low, high)
	}
}

func window(size int64, period time.Duration) Budget {
	return Budget{Size: size, Refill: size, Period: period}
}

var thousand = window(1000, time.Minute)

// minute loads one window of thousand. The pause keeps the next window's first requests out of the count.
func (w *tree) minute(perSecond int) int {
	defer w.wait(5 * step)
	return w.load(thousand, perSecond, time.Minute-5*step)
}

func TestSimulation_KeepsTheBudget(t *testing.T) {
	for name, tc := range map[string]struct{ relays, planes, perSecond, low, high int }{
		"one data plane":     {1, 1, 500, 1000, 1000},
		"90% of the budget":  {2, 10, 15, 900, 900},
		"120%":               {2, 10, 20, 990, 1020},
		"3 times":            {2, 10, 50, 990, 1020},
		"30 times":           {2, 10, 500, 990, 1050},
		"300 times":          {2, 10, 5000, 990, 1050},
		"1,000 data planes":  {10, 1000, 50, 990, 1050},
		"10,000 data planes": {10, 10000, 50, 950, 1050},
	} {
		t.Run(name, func(t *testing.T) {
			if tc.planes > 10 && !*large {
				t.Skip("needs -large")
			}
			w := newTree(t, tc.relays, tc.planes)
			w.expect("first minute", w.minute(tc.perSecond), tc.low, tc.high)
			w.expect("second minute", w.minute(tc.perSecond), tc.low, tc.high)
			slices.Reverse(w.planes)
			w.expect("after the load moved", w.minute(tc.perSecond), tc.low, tc.high)
		})
	}
}

func TestSimulation_KeepsARate(t *testing.T) {
	for name, tc := range map[string]struct {
		burst                int64
		perSecond, low, high int
	}{
		"half the rate":      {0, 50, 2970, 3000},
		"90%":                {0, 90, 5130, 5400},
		"twice":              {0, 200, 5700, 6300},
		"20 times":           {0, 2000, 5700, 6300},
		"130%, with a burst": {200, 130, 5700, 6300},
	} {
		t.Run(name, func(t *testing.T) {
			w, b := newTree(t, 2, 10), Budget{Size: 100 + tc.burst, Refill: 100, Period: time.Second}
			w.load(b, tc.perSecond, 10*time.Second)
			w.expect("a minute at 100 a second", w.load(b, tc.perSecond, time.Minute), tc.low, tc.high)
		})
	}
}

func TestSimulation_SmallBudgets(t *testing.T) {
	w, five := newTree(t, 2, 10), window(5, time.Hour)
	for i, p := range w.planes {
		want := 1 - i/5
		w.expect("a caller who goes round", w.burst(p, five, 1), want, want)
		w.wait(3 * time.Second)
	}
	w.expect("a burst at one data plane", w.burst(w.planes[0], window(8, time.Hour), 20), 8, 8)
}

func TestSimulation_Faults(t *testing.T) {
	cutAll := func(w *tree) { w.servers[0].root, w.servers[0].cut = false, true }
	for name, tc := range map[string]struct {
		fault     func(*tree)
		low, high int // in the minute of the fault and in the next
	}{
		"another leader": {func(w *tree) { w.elect(1) }, 980, 1030},
		"all servers restart": {func(w *tree) {
			for _, s := range w.servers {
				s.ledger, s.skew = newLedger(w.random.Uint64(), false), w.servers[0].skew
			}
			w.waiting = nil
			w.elect(0)
		}, 950, 1050},
		"data planes move": {func(w *tree) {
			for _, p := range w.planes {
				p.parent = w.servers[2]
			}
		}, 980, 1030},
		"the busiest data plane is cut off": {func(w *tree) { w.planes[0].cut = true }, 1000, 1450},
		"its answers are lost":              {func(w *tree) { w.planes[0].deaf = true }, 990, 1450},
		"no leader":                         {cutAll, 850, 1100},
		"no leader, degrading":              {func(w *tree) { cutAll(w); w.degrade = true }, 2000, 3000},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTree(t, 2, 10)
			passed := w.load(thousand, 50, 10*time.Second)
			tc.fault(w)
			w.expect("with the fault", passed+w.load(thousand, 50, 50*time.Second), tc.low, tc.high)
			w.expect("the next minute", w.minute(50), tc.low, tc.high)
			w.elect(0)
			w.planes[0].cut, w.planes[0].deaf = false, false
			w.expect("mended", w.minute(50), 980, 1030)
		})
	}
}

func TestSimulation_ACallerGoesOnWhenItsDataPlaneIsCutOff(t *testing.T) {
	w, b := newTree(t, 2, 10), window(1000, time.Hour)
	for range 3 {
		w.expect("before", w.burst(w.planes[0], b, 100), 100, 100)
		w.wait(10 * time.Second)
	}
	w.planes[0].cut = true
	w.wait(10 * time.Second)
	w.expect("cut off", w.burst(w.planes[0], b, 500), 100, 100)
}

func TestSimulation_RequestsAtOnce(t *testing.T) {
	w, b := newTree(t, 2, 10), Budget{Size: 100}
	running := w.load(b, 50, 20*time.Second)
	w.expect("requests that do not end", running, 100, 110)
	w.wait(time.Minute)
	w.expect("a minute later", w.load(b, 50, 5*time.Second), 0, 0)
	for range 20 {
		w.planes[0].release(b)
	}
	running += w.load(b, 50, 10*time.Second) - 20
	w.expect("after 20 ended", running, 100, 110)

	lost, _ := w.planes[0].counters.Peek(b)
	w.planes[0].cut, w.planes[0] = true, w.planes[1]
	w.expect("after a data plane died", running-int(lost.usedHere)+w.load(b, 50, 20*time.Second), 100, 110)
}

func TestSimulation_KeysAreBoundedAndForgotten(t *testing.T) {
	testmode.SkipIfShort(t)
	w := newTree(t, 1, 1)
	for id := range uint64(maxCounters + 100) {
		w.burst(w.planes[0], Budget{ID: id, Size: 1, Refill: 1, Period: 4 * time.Second}, 1)
	}
	w.wait(3 * time.Second)
	w.expect("counters at the leader", w.servers[0].counters.Len(), maxCounters, maxCounters)
	w.wait(20 * time.Second)
	for _, p := range slices.Concat(w.servers, w.relays, w.planes) {
		w.expect("what is left", p.counters.Len()+p.loans+len(p.due)+len(p.scarce), 0, 0)
	}
}
