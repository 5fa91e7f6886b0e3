package lease

import (
	"errors"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Why a request gets no leases.
var (
	ErrInvalid = errors.New("the report has too many counters, or a number out of range")
	ErrFull    = errors.New("too many data planes of this group take leases here; put relays between")
)

type childID struct {
	node     string
	instance uint64
}

// child is a data plane, relay or server that takes leases from a ledger.
type child struct {
	subtree
	number         uint64 // of the last request that counted
	seen, answered time.Duration
}

func valid(req *musterv1.LeaseRequest) bool {
	for _, u := range req.GetUsage() {
		if _, ok := budgetOf(u.GetCounter()); !ok || !within(u.GetPassed(), 0, maxRequests) || !within(u.GetDemand(), 0, maxRequests) {
			return false
		}
	}
	return len(req.GetUsage()) <= maxReported && req.GetDataPlanes() <= maxPlanes && within(time.Duration(req.GetDelay()), 0, maxDelay)
}

// answer counts what a child reports, and renews its leases.
func (l *ledger) answer(now time.Duration, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
	if !valid(req) {
		return nil, ErrInvalid
	}
	id := childID{req.GetNode(), req.GetInstance()}
	from := l.children[id]
	if from == nil {
		if len(l.children) == maxChildren {
			return nil, ErrFull
		}
		from = &child{}
		l.children[id] = from
	}
	l.below.planes -= from.planes
	from.subtree, from.seen = subtree{int64(req.GetDataPlanes()), time.Duration(req.GetDelay())}, now
	l.addBelow(from)
	if l.cutOff(now) {
		return &musterv1.LeaseResponse{CutOff: true}, nil
	}
	resp := &musterv1.LeaseResponse{
		Now: int64(now + l.offset), Interval: int64(l.childInterval()),
		DataPlanes: uint32(min(l.group.planes, maxPlanes)), Delay: int64(l.group.delay),
	}
	renewed := map[*counter]bool{}
	for _, u := range req.GetUsage() {
		b, _ := budgetOf(u.GetCounter())
		c := l.counter(now, b)
		if b.Period > 0 && req.GetNumber() > from.number {
			c.merge(now+l.offset, u)
		}
		p := l.renew(now, c, id, u)
		resp.Leases = append(resp.Leases, &musterv1.CounterLease{Counter: c.message(), Demand: float32(c.groupDemand(now)), Requests: p.requests, Share: p.share})
		l.due[c], renewed[c] = true, true
		l.announce(now, c)
	}
	for c := range l.scarce {
		if c.changed >= from.answered && !renewed[c] {
			resp.Scarce = append(resp.Scarce, &musterv1.CounterLease{Counter: c.message(), Demand: float32(c.groupDemand(now))})
		}
	}
	from.number, from.answered = max(from.number, req.GetNumber()), now
	return resp, nil
}

// merge counts a report, at a time on the leader's clock. The period that began first holds.
func (c *counter) merge(now time.Duration, u *musterv1.CounterUsage) {
	switch ends := time.Duration(u.GetCounter().GetEnds()); {
	case ends <= now:
		c.count(c.carried(u.GetPassed()))
		return
	case ends <= c.ends:
		c.ends, c.used = ends, max(c.used, u.GetCounter().GetUsed())
	}
	c.count(u.GetPassed())
}

// renew gives a child its part of this ledger's lease, as far as other children do not hold it.
func (l *ledger) renew(now time.Duration, c *counter, id childID, u *musterv1.CounterUsage) portion {
	if len(c.loans) == 0 {
		c.loans, c.lent, c.busySince = map[childID]*loan{}, portion{}, now
	}
	to := c.loans[id]
	if to == nil {
		if l.loans == maxLoans {
			return portion{}
		}
		to = &loan{}
		c.loans[id] = to
		l.loans++
	}
	if c.Period == 0 {
		c.count(u.GetPassed() - to.running)
		to.running = u.GetPassed()
	}
	demand := float64(u.GetDemand())
	c.demand.add(now, demand-to.demand.at(now))
	to.demand = rate{demand, now}
	c.lend(to, portion{})
	if l.root {
		if c.Period == 0 {
			c.used = c.usedHere // not what an earlier leader said
		}
		c.lease, c.renewed, c.elsewhere = portion{float64(c.left()), 1}, now, rate{}
		if now-c.busySince < l.lag() {
			return portion{} // the first to report would get what the others are using on credit
		}
	}
	if demand > 0 {
		part := demand / max(demand, c.demand.value)
		c.lend(to, portion{
			max(0, min(part*c.lease.requests, c.lease.requests-c.lent.requests)),
			max(0, min(part*c.lease.share, c.lease.share-c.lent.share)),
		})
	}
	return to.portion
}

func (l *ledger) endLoan(now time.Duration, c *counter, id childID) {
	loan := c.loans[id]
	c.lend(loan, portion{})
	c.demand.add(now, -loan.demand.at(now))
	if loan.running > 0 {
		c.count(-loan.running)
		l.due[c] = true
		l.announce(now, c)
	}
	delete(c.loans, id)
	l.loans--
}

// announce has all children learn of a change, if the budget is running out. Otherwise each data plane
// would give credit to a caller who has used it up elsewhere.
func (l *ledger) announce(now time.Duration, c *counter) {
	c.changed = now
	if l.dataPlane || !c.scarce(now) {
		return
	}
	l.scarce[c] = true
	// Of too many, those with the most requests stay: each is compared with any other.
	room := max(minScarce, maxScarce/max(1, len(l.children)))
	for other := range l.scarce {
		if len(l.scarce) <= room {
			break
		}
		if other == c {
			continue
		}
		if other.groupDemand(now) > c.groupDemand(now) {
			other, c = c, other
		}
		delete(l.scarce, other)
	}
}

func (l *ledger) childInterval() time.Duration {
	return max(busyInterval, time.Duration(len(l.children))*perChild)
}

// countChildren forgets silent children and sums up the others.
func (l *ledger) countChildren(now time.Duration) {
	l.below = subtree{}
	if l.dataPlane {
		l.below.planes = 1
	}
	term := l.term() + l.childInterval()
	for id, c := range l.children {
		if now-c.seen > term {
			delete(l.children, id)
		} else {
			l.addBelow(c)
		}
	}
}

func (l *ledger) addBelow(c *child) {
	l.below = subtree{l.below.planes + c.planes, min(max(l.below.delay, c.delay+l.childInterval()), maxDelay)}
	if l.root {
		l.group = l.below
	}
}
