package lease

import (
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// tick does what is due, every busyInterval. It returns the request to send to the parent, or nil. It
// returns the same request until that is answered.
func (l *ledger) tick(now time.Duration) *musterv1.LeaseRequest {
	if now-l.swept >= idleInterval {
		l.sweep(now)
	}
	if l.root {
		l.pending, l.heard, l.parentLost = nil, now, false
		for c := range l.due {
			c.unreported = 0
		}
		clear(l.due)
		return nil
	}
	wait := l.interval
	if l.pending == nil && len(l.due)+len(l.scarce) == 0 || l.pending != nil && l.tries >= quickTries {
		wait = max(wait, idleInterval)
	}
	if now-l.sent < wait-busyInterval/2 || l.below.planes == 0 {
		return nil
	}
	l.sent = now
	if l.pending == nil {
		l.number, l.tries = l.number+1, 0
		l.pending = &musterv1.LeaseRequest{Instance: l.instance, Number: l.number, Usage: l.usage(now)}
	}
	l.tries++
	l.pending.DataPlanes, l.pending.Delay = uint32(min(l.below.planes, maxPlanes)), int64(l.below.delay)
	return l.pending
}

func (l *ledger) usage(now time.Duration) (all []*musterv1.CounterUsage) {
	if l.heard == 0 {
		return nil // periods are not on the leader's clock yet
	}
	for c := range l.due {
		if len(all) == maxReported {
			break
		}
		l.advance(now, c)
		u := &musterv1.CounterUsage{Counter: c.message(), Passed: c.unreported, Demand: float32(c.demand.at(now))}
		u.Counter.Used = max(0, c.used-c.unreported)
		if c.Period == 0 {
			u.Passed = c.usedHere
		}
		all, c.unreported = append(all, u), 0
		delete(l.due, c)
	}
	return all
}

// accept takes the parent's answer to the last request.
func (l *ledger) accept(now time.Duration, resp *musterv1.LeaseResponse) {
	if l.parentLost = resp.GetCutOff(); l.parentLost {
		return
	}
	// The parent read its clock between the request and the answer. An offset that fits stays.
	at := time.Duration(resp.GetNow())
	offset := min(max(l.offset, at-now), at-l.sent)
	if l.heard == 0 {
		for _, c := range l.counters.Values() {
			c.ends += offset
		}
	}
	reported := map[uint64]float64{}
	for _, u := range l.pending.GetUsage() {
		reported[u.GetCounter().GetId()] = float64(u.GetDemand())
	}
	l.offset, l.heard, l.pending, l.interval = offset, now, nil, time.Duration(resp.GetInterval())
	l.group = subtree{int64(resp.GetDataPlanes()), time.Duration(resp.GetDelay())}
	for _, m := range resp.GetLeases() {
		if c := l.learn(now, m); c != nil {
			c.elsewhere = rate{max(0, float64(m.GetDemand())-reported[c.ID]), now}
			c.lease, c.renewed = portion{m.GetRequests() - float64(c.unreported), m.GetShare()}, now
			c.rounding = 1 - l.random.Float64()
		}
	}
	for _, m := range resp.GetScarce() {
		l.learn(now, m)
	}
}

// learn takes over what the parent knows of a counter. It returns nil if that is out of date.
func (l *ledger) learn(now time.Duration, m *musterv1.CounterLease) *counter {
	b, valid := budgetOf(m.GetCounter())
	ends := time.Duration(m.GetCounter().GetEnds())
	if !valid || b.Period > 0 && ends <= now+l.offset {
		return nil
	}
	c := l.counter(now, b)
	c.ends, c.used = ends, max(0, m.GetCounter().GetUsed()+c.unreported)
	c.elsewhere = rate{max(0, float64(m.GetDemand())-c.demand.at(now)), now}
	l.announce(now, c)
	return c
}
