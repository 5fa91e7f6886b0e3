package lease

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// busyInterval is the time between reports while there are requests, idleInterval while there are
	// none. A parent adds to them so that it gets at most one call in perChild.
	busyInterval = 100 * time.Millisecond
	idleInterval = time.Second
	perChild     = 500 * time.Microsecond
	// quickTries is how often a request is sent before it waits for idleInterval. The first ones wake
	// the relays and servers above.
	quickTries = 5
	// minCredit is how many requests for one key a data plane may pass at once, however many data
	// planes there are: a browser's first requests come together.
	minCredit = 10

	// Bounds of a ledger. Of too many counters, those used longest ago are forgotten.
	maxCounters = 1 << 16
	maxLoans    = 1 << 18
	maxChildren = 1 << 15
	maxScarce   = 1 << 12 // times the children, each of which receives them
	minScarce   = 8
	maxReported = 1 << 12 // in one request
	maxPlanes   = 1 << 20
	maxDelay    = time.Minute
)

// ledger holds the counters of one group in one process. Its methods take the local time since 1970.
type ledger struct {
	root      bool // it owns the budgets
	dataPlane bool // it takes requests
	instance  uint64
	random    *rand.Rand
	counters  *simplelru.LRU[Budget, *counter]
	swept     time.Duration

	// Towards the parent.
	due         map[*counter]bool      // to be reported
	pending     *musterv1.LeaseRequest // not answered yet
	tries       int                    // of pending
	number      uint64
	sent, heard time.Duration
	parentLost  bool          // the parent is cut off
	offset      time.Duration // of the leader's clock
	interval    time.Duration
	group       subtree

	// Towards the children.
	children map[childID]*child
	below    subtree
	loans    int
	scarce   map[*counter]bool
}

// subtree describes the data planes below a ledger.
type subtree struct {
	planes int64
	delay  time.Duration // of a report from the farthest
}

func newLedger(instance uint64, dataPlane bool) *ledger {
	l := &ledger{
		instance: instance, dataPlane: dataPlane, random: rand.New(rand.NewPCG(instance, 0)),
		due: map[*counter]bool{}, children: map[childID]*child{}, scarce: map[*counter]bool{},
	}
	l.counters, _ = simplelru.NewLRU(maxCounters, func(_ Budget, c *counter) { // fails only without a size
		delete(l.due, c)
		delete(l.scarce, c)
		l.loans -= len(c.loans)
	})
	return l
}

// lag is how long one data plane may not know what another did.
func (l *ledger) lag() time.Duration { return 2*l.group.delay + busyInterval }

// term is how long a lease lasts.
func (l *ledger) term() time.Duration { return 3*idleInterval + l.lag() }

func (l *ledger) cutOff(now time.Duration) bool {
	return !l.root && (l.parentLost || now-l.heard > l.term())
}

// counter returns the counter of a budget, in its current period.
func (l *ledger) counter(now time.Duration, b Budget) *counter {
	c, ok := l.counters.Get(b)
	if !ok {
		c = &counter{Budget: b, ends: now + l.offset + b.Period, rounding: 1}
		l.counters.Add(b, c)
	}
	l.advance(now, c)
	return c
}

func (l *ledger) advance(now time.Duration, c *counter) {
	// Measured by the last answer: a ledger that is cut off keeps its shares.
	if l.heard-c.renewed > l.term() {
		c.lease = portion{}
	}
	c.advance(now+l.offset, l.partAlone(c))
}

// equalPart is the share of a budget that a data plane may use without knowing of the others.
func (l *ledger) equalPart(c *counter) float64 {
	return max(1/float64(max(1, l.group.planes)), minCredit/float64(c.Size))
}

// partAlone is the share of a budget that a data plane keeps while it is cut off.
func (l *ledger) partAlone(c *counter) float64 {
	if c.lease.share == 0 {
		return l.equalPart(c)
	}
	return max(c.lease.share, minCredit/float64(c.Size))
}

// Verdict is the answer to a request.
type Verdict struct {
	Passed bool
	// Remaining is what is left of the budget, as far as this data plane knows.
	Remaining int64
	// Reset is the time until the next refill.
	Reset time.Duration
}

// take counts a request. With degrade, a data plane that is cut off may use the whole budget.
func (l *ledger) take(now time.Duration, b Budget, degrade bool) Verdict {
	c := l.counter(now, b)
	c.demand.add(now, 1/rateMemory)
	l.due[c] = true
	v := Verdict{Reset: c.ends - now - l.offset}
	if l.cutOff(now) {
		if c.Period == 0 {
			c.used = c.usedHere // nobody will say when the others' requests end
		}
		v.Passed = c.left() > 0 && (degrade || float64(c.usedHere) < math.Round(l.partAlone(c)*float64(c.Size)))
	} else {
		v.Passed = c.left() > 0 && (c.lease.requests >= c.rounding || l.takeCredit(now, c))
	}
	if v.Passed {
		c.count(1)
		v.Remaining = c.left()
	}
	return v
}

// takeCredit reports whether a request may pass without a lease.
func (l *ledger) takeCredit(now time.Duration, c *counter) bool {
	most := int64(math.Round(l.equalPart(c) * float64(c.Size)))
	if c.Period == 0 {
		return c.usedHere < most && c.left() > c.used-c.usedHere
	}
	if now-c.creditSince > 2*l.lag() {
		c.credit, c.creditSince = 0, now
	}
	unknown := c.elsewhere.at(now) * min(l.lag()+now-l.heard, c.Period).Seconds()
	if c.credit >= most || float64(c.left()) <= unknown {
		return false
	}
	c.credit++
	return true
}

// release gives a request back to a budget without a period.
func (l *ledger) release(b Budget) {
	if c, ok := l.counters.Get(b); ok && c.usedHere > 0 {
		c.count(-1)
		l.due[c] = true
	}
}

// sweep ends the leases of silent children and forgets what is not in use.
func (l *ledger) sweep(now time.Duration) {
	l.swept = now
	l.countChildren(now)
	for _, c := range l.counters.Values() {
		l.advance(now, c)
		for id, loan := range c.loans {
			if now-loan.demand.since > l.term() {
				l.endLoan(now, c, id)
			}
		}
		if now-c.changed > l.term() {
			delete(l.scarce, c)
		}
		if c.Period > 0 && c.lease.share == 0 && !l.cutOff(now) {
			c.usedHere = 0 // when it is cut off, a caller without a share gets an equal part from then on
		}
		idle := now-max(c.demand.since, c.elsewhere.since) > l.term()
		switch {
		case c.Period == 0 && c.usedHere > 0:
			l.due[c] = true // or the parent takes the requests for ended
		case idle && (c.used == 0 || c.Period == 0):
			l.counters.Remove(c.Budget)
		}
	}
}
