package dataplane

import (
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"time"
)

// picker chooses the server to try next and remembers which ones failed. It is
// used from one goroutine.
type picker struct {
	servers    []serverHealth // in order of preference
	order      Order
	nodeID     string
	min        time.Duration  // the first back-off
	randomness func() float64 // in [0, 1)
}

type serverHealth struct {
	address  string
	failures int
	retryAt  time.Time // not before
}

func newPicker(servers []string, order Order, nodeID string, t Timing) *picker {
	p := &picker{order: order, nodeID: nodeID, min: t.BackoffMin, randomness: rand.Float64}
	p.set(servers)
	return p
}

// preference returns the servers in the order in which a node prefers them.
func preference(servers []string, order Order, nodeID string) []string {
	if order != OrderSpread {
		return servers
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(nodeID)) // never fails
	first := h.Sum32() % uint32(len(servers))
	return slices.Concat(servers[first:], servers[:first])
}

// set replaces the servers, of which there is at least one. Those that stay keep their failures.
func (p *picker) set(servers []string) {
	next := make([]serverHealth, len(servers))
	for i, address := range preference(servers, p.order, p.nodeID) {
		next[i] = *p.server(address)
		next[i].address = address
	}
	p.servers = next
}

// reset forgets all failures.
func (p *picker) reset() {
	for _, s := range p.servers {
		p.worked(s.address)
	}
}

// next returns the server to try and how long to wait before: the one with the earliest retryAt, by
// preference.
func (p *picker) next(now time.Time) (server string, wait time.Duration) {
	best := &p.servers[0]
	for i := range p.servers {
		if s := &p.servers[i]; s.retryAt.Before(best.retryAt) {
			best = s
		}
	}
	return best.address, max(0, best.retryAt.Sub(now))
}

// failed delays the next attempt at a server, twice as long for each failure in a row. Half of
// the delay is random, so that data planes that lost a server together do not return together.
func (p *picker) failed(server string, now time.Time, atMost time.Duration) {
	s := p.server(server)
	d := p.min << min(s.failures, 20)
	if d > atMost || d <= 0 {
		d = atMost
	}
	s.failures++
	s.retryAt = now.Add(d/2 + time.Duration(p.randomness()*float64(d/2)))
}

// back makes a server the next to try, without resetting its count of failures.
func (p *picker) back(server string) { p.server(server).retryAt = time.Time{} }

// worked forgets the failures of a server.
func (p *picker) worked(server string) {
	s := p.server(server)
	s.failures, s.retryAt = 0, time.Time{}
}

// spread is the wait before moving from a server that had worked to another.
func (p *picker) spread() time.Duration {
	return time.Duration(p.randomness() * float64(p.min))
}

func (p *picker) server(address string) *serverHealth {
	for i := range p.servers {
		if p.servers[i].address == address {
			return &p.servers[i]
		}
	}
	return &serverHealth{}
}
