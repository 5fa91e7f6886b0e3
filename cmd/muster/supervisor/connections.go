package supervisor

import (
	"bytes"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/internal/node"
)

// sweepPauseFactor is like clustersPauseFactor, for the lists of all clusters that find new failures to connect.
const sweepPauseFactor = 500

// attempts has two of Envoy's counters for a node.
type attempts struct {
	failed    uint64 // cx_connect_fail
	connected uint64 // rq_total, which counts a request or TCP stream once it has a connection
}

// add reads a line of /clusters, if it has one of the counters.
func (a *attempts) add(line []byte) {
	if _, value, found := bytes.Cut(line, []byte("::cx_connect_fail::")); found {
		a.failed, _ = strconv.ParseUint(string(value), 10, 64)
	} else if _, value, found := bytes.Cut(line, []byte("::rq_total::")); found {
		a.connected, _ = strconv.ParseUint(string(value), 10, 64)
	}
}

// nodeHistory is the last counters of a node, and what their changes have shown.
type nodeHistory struct {
	counted attempts
	node.Connections
}

// clusterHistory has the nodes of a cluster that have had a connection or an attempt.
type clusterHistory struct {
	nodes    map[string]*nodeHistory // by address
	suspect  bool                    // a connection has failed, so each poll lists the cluster
	listedAt time.Time
}

// connectionHistory follows the connections of the clusters without an active check. The zero value is empty.
type connectionHistory struct {
	clusters  map[string]*clusterHistory
	sweepDue  time.Time
	sweepTook time.Duration
}

// observe adds a cluster's counters, which are by address, and returns its nodes. Envoy does not tell the order of
// successes and failures, so failures count only in an interval without a success.
func (h *connectionHistory) observe(cluster string, counters map[string]attempts, now time.Time) (nodes []node.Unchecked) {
	before, next := h.clusters[cluster], &clusterHistory{nodes: map[string]*nodeHistory{}, listedAt: now}
	if before == nil {
		before = &clusterHistory{}
	}
	for address, counted := range counters {
		n := before.nodes[address]
		if _, notIP := netip.ParseAddrPort(address); notIP != nil || (n == nil && counted == (attempts{})) { // a report can name no socket file
			nodes = append(nodes, node.Unchecked{Address: address})
			continue
		}
		if n == nil {
			n = &nodeHistory{}
		} else if counted.failed < n.counted.failed || counted.connected < n.counted.connected { // a new Envoy, or a new version of the cluster
			n.counted = attempts{}
		}
		failures := counted.failed - n.counted.failed
		if counted.connected > n.counted.connected {
			n.Observe(true, 0, now)
		} else {
			n.Observe(false, failures, now)
		}
		n.counted, next.nodes[address] = counted, n
		next.suspect = next.suspect || failures > 0 || n.Failing(now)
		nodes = append(nodes, node.Unchecked{Address: address, Connections: n.Connections})
	}
	if h.clusters == nil {
		h.clusters = map[string]*clusterHistory{}
	}
	h.clusters[cluster] = next
	if len(next.nodes) == 0 {
		delete(h.clusters, cluster)
	}
	return nodes
}

// suspects returns the clusters with failing connections.
func (h *connectionHistory) suspects() []string {
	return slices.DeleteFunc(slices.Collect(maps.Keys(h.clusters)), func(name string) bool { return !h.clusters[name].suspect })
}

// swept follows a list of all clusters. It forgets those that were not in it, and sets the time of the next one.
func (h *connectionHistory) swept(began time.Time, took time.Duration) {
	maps.DeleteFunc(h.clusters, func(_ string, c *clusterHistory) bool { return c.listedAt.Before(began) })
	h.sweepDue, h.sweepTook = began.Add(min(sweepPauseFactor*min(h.sweepTook, took), maxClustersPause)), took
}
