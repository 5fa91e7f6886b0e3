package lease

import (
	"math"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Budget is what a limit allows for one key.
type Budget struct {
	// ID stands for the limit and the key.
	ID uint64
	// Size is how many requests pass. Refill of them come back after each Period; without a Period,
	// each comes back when it is released.
	Size, Refill int64
	Period       time.Duration
}

// Bounds of what a message may say, far above every limit and far below an overflow.
const (
	maxRequests = 1 << 40
	maxPeriod   = 2 * 365 * 24 * time.Hour
)

func budgetOf(m *musterv1.LimitCounter) (b Budget, valid bool) {
	b = Budget{m.GetId(), m.GetSize(), m.GetRefill(), time.Duration(m.GetPeriod())}
	return b, within(b.Size, 1, maxRequests) && within(m.GetUsed(), 0, maxRequests) &&
		(b.Period == 0 || within(b.Period, time.Millisecond, maxPeriod) && within(b.Refill, 1, b.Size))
}

func within[T ~int64 | ~float32](v, low, high T) bool { return v >= low && v <= high }

// rate is a moving average of requests a second.
type rate struct {
	value float64
	since time.Duration
}

// rateMemory is the time constant of a rate, in seconds.
const rateMemory = 2.0

func (r rate) at(now time.Duration) float64 {
	return r.value * math.Exp((r.since-now).Seconds()/rateMemory)
}

func (r *rate) add(now time.Duration, v float64) { *r = rate{max(0, r.at(now)+v), now} }

// portion is a part of a budget: requests of this period, and a share of the next.
type portion struct{ requests, share float64 }

// loan is what a child has leased of a counter.
type loan struct {
	portion
	demand  rate  // since its last report
	running int64 // without a period
}

// counter is what a ledger knows of a budget. "Here" includes the ledgers below.
type counter struct {
	Budget
	ends       time.Duration // of the period, on the leader's clock; other times are on the local one
	used       int64         // by the group
	usedHere   int64
	unreported int64
	demand     rate          // here
	elsewhere  rate          // the demand of the rest of the group
	busySince  time.Duration // the first demand after a pause
	changed    time.Duration

	lease   portion
	renewed time.Duration
	// rounding is the fraction of a request that counts as a whole one. It is random, so that leases
	// below 1 add up over many data planes.
	rounding float64

	credit      int64 // requests that passed without a lease
	creditSince time.Duration

	loans map[childID]*loan
	lent  portion // their sum
}

func (c *counter) left() int64 { return max(0, c.Size-c.used) }

// count records requests that passed here, or that ended if n is negative.
func (c *counter) count(n int64) {
	c.used = min(max(0, c.used+n), maxRequests)
	c.usedHere = max(0, c.usedHere+n)
	c.unreported += n
	c.lease.requests -= float64(n)
}

// carried is how many of n requests still matter after their period has ended.
func (c *counter) carried(n int64) int64 { return min(n, c.Size-c.Refill) }

// advance starts the period that holds a time on the leader's clock. Parent and child both turn shares
// into requests, so a period starts without a message. part is the share of the refill that is for here.
func (c *counter) advance(now time.Duration, part float64) {
	if c.Period == 0 {
		return
	}
	if c.ends > now+c.Period+time.Second { // a new leader's clock is behind
		c.ends = now + c.Period
	}
	if now < c.ends {
		return
	}
	periods := (now-c.ends)/c.Period + 1
	c.ends += periods * c.Period
	back := min(int64(periods), c.Size/c.Refill+1) * c.Refill
	c.used = max(0, min(c.used, c.Size)-back)
	c.usedHere = c.carried(max(0, c.usedHere-int64(math.Ceil(part*float64(back)))))
	c.unreported, c.credit = c.carried(c.unreported), 0
	left := float64(c.left())
	c.lease.requests, c.lent.requests = c.lease.share*left, c.lent.share*left
	for _, l := range c.loans {
		l.requests = l.share * left
	}
}

// lend replaces what a child holds.
func (c *counter) lend(l *loan, p portion) {
	c.lent.requests += p.requests - l.requests
	c.lent.share += p.share - l.share
	l.portion = p
}

func (c *counter) groupDemand(now time.Duration) float64 {
	return c.demand.at(now) + c.elsewhere.at(now)
}

// scarce reports whether half of the budget is used, or will be before an idle data plane has asked twice.
func (c *counter) scarce(now time.Duration) bool {
	soon := c.groupDemand(now) * min(2*idleInterval, c.Period).Seconds()
	return float64(c.used)+soon >= float64(c.Size)/2
}

func (c *counter) message() *musterv1.LimitCounter {
	return &musterv1.LimitCounter{Id: c.ID, Size: c.Size, Refill: c.Refill, Period: int64(c.Period), Ends: int64(c.ends), Used: c.used}
}
