package node

import (
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// minFailures is how many connections in a row must fail. Fewer can be an accident.
	minFailures = 3
	// recent is how long the last connection to a node stands for its state. A node that gets no more requests, such
	// as a backup, would otherwise be down for ever.
	recent = 30 * time.Minute
)

// Connections is what a data plane has seen of its connections to a node without an active check. The zero value
// has seen none.
type Connections struct {
	failures  uint64    // in a row
	connected bool      // in the last interval
	last      time.Time // the end of the last interval with an attempt
}

// Observe adds the interval that ends now. connected says whether a request got a connection, new or reused. failures
// counts the attempts that are known to have failed after that.
func (c *Connections) Observe(connected bool, failures uint64, now time.Time) {
	c.connected = connected
	if connected {
		c.failures = 0
	}
	c.failures += failures
	if connected || failures > 0 {
		c.last = now
	}
}

// Failing reports whether the node's last connection failed, and is recent. It is false until an interval has passed
// without a success, so that a node that loses only some connections does not flap.
func (c *Connections) Failing(now time.Time) bool {
	return c.failures > 0 && !c.connected && now.Sub(c.last) < recent
}

// Unchecked is a node without an active check.
type Unchecked struct {
	// Address is IP:port.
	Address string
	Connections
}

// AppendUnreachable appends the nodes of a cluster whose connections fail, and returns how many others count as healthy.
// A node is down after minFailures of its own or, if no node is up, of all nodes together. Beside a node that is down,
// only those with a recent connection are healthy: a backup that is never tried does not hide an outage.
func AppendUnreachable(down []*musterv1.DownNode, cluster string, nodes []Unchecked, now time.Time) (_ []*musterv1.DownNode, healthy int) {
	var failures uint64
	var up int
	for _, n := range nodes {
		if n.Failing(now) {
			failures += n.failures
		} else if now.Sub(n.last) < recent {
			up++
		}
	}
	first := len(down)
	for _, n := range nodes {
		if n.Failing(now) && (n.failures >= minFailures || (up == 0 && failures >= minFailures)) {
			down = append(down, &musterv1.DownNode{Cluster: cluster, Address: n.Address, Reason: Unreachable})
		}
	}
	if len(down) == first {
		return down, len(nodes)
	}
	return down, up
}
