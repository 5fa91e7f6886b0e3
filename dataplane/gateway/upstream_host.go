package gateway

import (
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/node"
)

// hostKey identifies an endpoint of a cluster across changes of the cluster.
type hostKey struct {
	address  string // host:port
	hostname string
}

// host is the lasting state of one endpoint. It survives changes of the cluster
// and of its list of endpoints. All of it is safe for concurrent use.
type host struct {
	hostKey
	requests atomic.Int64 // in flight

	failed  atomic.Bool // by the active check
	checked atomic.Bool // the active check has had a result
	ejected atomic.Bool // by outlier detection
	// probeError explains the last active check that failed.
	probeError atomic.Pointer[string]

	consecutive5xx, consecutiveGateway, consecutiveLocal atomic.Uint32
	ejections                                            atomic.Uint32
	ejectedUntil                                         atomic.Int64 // Unix nanoseconds

	// attempts has what happened since the last health report: the bit hasConnected, and above it the number of
	// connections that failed after the last success.
	attempts atomic.Uint64
	// connections has what the reports have taken from attempts. Versions of a cluster share it, so it has its own lock.
	connectionsMu sync.Mutex
	connections   node.Connections
}

const hasConnected = 1

// countConnected records that a request had a connection. It writes only once between two reports.
func (h *host) countConnected() {
	if h.attempts.Load() != hasConnected {
		h.attempts.Store(hasConnected)
	}
}

func (h *host) countConnectFailure() { h.attempts.Add(hasConnected << 1) }

// observeConnections ends an interval, and returns what is known of the host's connections.
func (h *host) observeConnections(now time.Time) node.Connections {
	h.connectionsMu.Lock()
	defer h.connectionsMu.Unlock()
	attempts := h.attempts.Swap(0)
	h.connections.Observe(attempts&hasConnected != 0, attempts>>1, now)
	return h.connections
}

// endpoint is one endpoint as an assignment lists it.
type endpoint struct {
	hostKey
	weight     uint32
	priority   uint32
	node       int  // endpoints with the same number above 0 are the addresses of one node, and share its weight
	unhealthy  bool // by the assignment
	checkPort  uint32
	checkHost  string // the Host of an active check
	resolvable string // a DNS name to resolve instead of an address
	port       uint32
}

// checkAddress returns where the active check goes.
func (e *endpoint) checkAddress() string {
	ip, _, err := net.SplitHostPort(e.address)
	if e.checkPort == 0 || err != nil {
		return e.address
	}
	return net.JoinHostPort(ip, strconv.FormatUint(uint64(e.checkPort), 10))
}

// healthy reports whether requests may go to the host.
func (h *host) healthy() bool { return !h.failed.Load() && !h.ejected.Load() }

// pending reports whether no active check has had a result.
func (h *host) pending() bool { return !h.checked.Load() }

// eject takes the host out of service until a time.
func (h *host) eject(until time.Time) {
	h.ejections.Add(1)
	h.ejectedUntil.Store(until.UnixNano())
	h.ejected.Store(true)
}
