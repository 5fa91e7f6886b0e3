package gateway

import (
	"math/rand/v2"
	"slices"
)

// hostSet is the hosts of a cluster with their health at one moment. Only the balancers'
// counters change.
type hostSet struct {
	priorities []priorityLevel
	load       []int // percent of the requests per priority
}

// priorityLevel is the hosts of one priority.
type priorityLevel struct {
	all, healthy pool
	panicking    bool // too few are healthy, so all are used
}

// pool is some hosts with their balancer, which is nil without hosts.
type pool struct {
	members  []member
	balancer balancer
}

// newPool returns a pool of members in which the addresses of each node share its weight. The members are among all, if that is not nil.
func newPool(cfg *clusterConfig, members, all []member) pool {
	addresses := map[int]float64{}
	for _, m := range members {
		addresses[m.node]++
	}
	var absent float64
	for _, m := range all {
		if _, known := addresses[m.node]; !known && m.node > 0 {
			addresses[m.node] = 0
			absent += m.weight
		}
	}
	shares := slices.Clone(members)
	for i, m := range shares {
		if m.node > 0 {
			shares[i].weight /= addresses[m.node]
		}
	}
	return pool{shares, newBalancer(cfg, shares, absent)}
}

func (l *priorityLevel) usable() pool {
	if l.panicking {
		return l.all
	}
	return l.healthy
}

// The defaults of Envoy.
const (
	defaultPanicThreshold   = 50.0 // percent
	defaultOverprovisioning = 140  // percent
)

func newHostSet(cfg *clusterConfig, endpoints []endpoint, hosts map[hostKey]*host, overprovisioning uint32) *hostSet {
	highest := -1
	for i := range endpoints {
		highest = max(highest, int(endpoints[i].priority))
	}
	s := &hostSet{priorities: make([]priorityLevel, highest+1), load: make([]int, highest+1)}
	if overprovisioning == 0 {
		overprovisioning = defaultOverprovisioning
	}
	availability := make([]int, highest+1)
	total := 0
	for p := range s.priorities {
		all, healthy := membersAt(endpoints, hosts, uint32(p), cfg.check != nil)
		s.priorities[p] = priorityLevel{all: newPool(cfg, all, nil), healthy: newPool(cfg, healthy, all)}
		if len(all) == 0 {
			continue
		}
		availability[p] = min(100, len(healthy)*int(overprovisioning)/len(all))
		total = min(100, total+availability[p])
		// Cleared below if the cluster as a whole has enough healthy hosts.
		s.priorities[p].panicking = float64(len(healthy))*100/float64(len(all)) < cfg.panicThreshold
	}
	if total >= 100 {
		for p := range s.priorities {
			s.priorities[p].panicking = false
		}
	}
	s.spread(availability, total)
	return s
}

// membersAt returns the hosts of a priority and the healthy ones among them. With active
// checks a host is healthy only after its first success.
func membersAt(endpoints []endpoint, hosts map[hostKey]*host, priority uint32, checks bool) (all, healthy []member) {
	for i := range endpoints {
		e := &endpoints[i]
		if e.priority != priority {
			continue
		}
		h := hosts[e.hostKey]
		m := member{host: h, weight: float64(max(e.weight, 1)), node: e.node}
		all = append(all, m)
		if !e.unhealthy && h.healthy() && !(checks && h.pending()) {
			healthy = append(healthy, m)
		}
	}
	return all, healthy
}

// spread divides the requests among the first priorities that can take them.
func (s *hostSet) spread(availability []int, total int) {
	left := 100
	for p, a := range availability {
		share := 0
		if total > 0 {
			share = min(left, a*100/total)
		}
		s.load[p] = share
		left -= share
	}
	if left == 0 {
		return
	}
	// Rounding, or nobody healthy at all: the first level that has hosts.
	for p := range s.priorities {
		if s.priorities[p].all.balancer != nil && (total == 0 || availability[p] > 0) {
			s.load[p] += left
			return
		}
	}
}

// pick returns a host, nil if there is none to use.
func (s *hostSet) pick(hash uint64, hashed bool, attempt int) *host {
	if len(s.priorities) == 0 {
		return nil
	}
	if !hashed {
		hash = rand.Uint64()
	}
	b := s.level(int(hash % 100)).usable().balancer
	if b == nil {
		return nil
	}
	return b.pick(hash, attempt)
}

// pickOther returns a host that was not tried, of the first priority that has one. If all or none were
// tried it is pick.
func (s *hostSet) pickOther(hash uint64, hashed bool, tried []*host) *host {
	if len(tried) == 0 {
		return s.pick(hash, hashed, 0)
	}
	if !hashed {
		hash = rand.Uint64()
	}
	for p := range s.priorities {
		if h := s.priorities[p].usable().other(hash, tried); h != nil {
			return h
		}
	}
	return s.pick(hash, true, len(tried))
}

// other returns a host that was not tried, nil if there is none. The balancer has a few picks. They
// may all be a heavy host, so a search follows.
func (p pool) other(hash uint64, tried []*host) *host {
	const picks = 5
	for attempt := 0; attempt < picks && p.balancer != nil; attempt++ {
		if h := p.balancer.pick(hash, attempt); !slices.Contains(tried, h) {
			return h
		}
	}
	for i := range p.members {
		if h := p.members[(hash+uint64(i))%uint64(len(p.members))].host; !slices.Contains(tried, h) {
			return h
		}
	}
	return nil
}

func (s *hostSet) level(percent int) *priorityLevel {
	for p := range s.priorities {
		if percent < s.load[p] {
			return &s.priorities[p]
		}
		percent -= s.load[p]
	}
	return &s.priorities[len(s.priorities)-1]
}
