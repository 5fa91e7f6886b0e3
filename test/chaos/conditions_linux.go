package main

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/test/chaos/netlab"
)

// network is the conditions under which a cluster lives, from its first start and below all its faults.
type network struct {
	name  string // for -network
	title string // on the page
	// Distance is between each two servers. Clients, relays and data planes are near all of them.
	netlab.Distance
	// deadDNS makes everybody know the servers by name, and the first of two name servers silent.
	deadDNS bool
}

func lan() network { return network{name: "lan", title: "LAN"} }

// distantNetworks have the distance that the manual supports.
func distantNetworks() []network {
	regions := netlab.Distance{RoundTrip: 200 * time.Millisecond, Loss: 0.01}
	return []network{
		{name: "distance", title: "Distance", Distance: regions},
		{name: "distance+dead-dns", title: "Distance, dead DNS", Distance: regions, deadDNS: true},
	}
}

func allNetworks() []network {
	return append([]network{lan(), {name: "dead-dns", title: "LAN, dead DNS", deadDNS: true}}, distantNetworks()...)
}

func networkNamed(name string) (network, error) {
	for _, n := range allNetworks() {
		if n.name == name {
			return n, nil
		}
	}
	return network{}, fmt.Errorf("there is no network %q", name)
}

func (n network) distant() bool { return n.RoundTrip > 0 }

// roundTrips is what so many exchanges between servers add to a time on a LAN.
func (n network) roundTrips(count int) time.Duration { return time.Duration(count) * n.RoundTrip }

// snapshotThreshold is small, so that snapshots are part of every schedule. At a distance the log grows by only about
// two entries per round trip, however many clients write.
func (n network) snapshotThreshold() int {
	if n.distant() {
		return 64
	}
	return 256
}

// firstLookup is how long a new process waits for its first name: the system's timeout for a silent name server.
func (n network) firstLookup() time.Duration {
	if n.deadDNS {
		return 5 * time.Second
	}
	return 0
}

// advertised returns the address at which the others know a port of a host.
func (n network) advertised(h *host, port string) string {
	if n.deadDNS {
		return h.dnsName() + ":" + port
	}
	return h.addr(port)
}

// impose sets up a network's conditions, until the returned function is called.
func (l *lab) impose(n network) (lift func(), err error) {
	if err := l.dns.SetDeadFirst(n.deadDNS); err != nil || !n.distant() {
		return func() {}, err
	}
	var names []string
	for _, h := range l.hosts {
		names = append(names, h.name)
	}
	wan, err := l.net.Separate(n.Distance, names...)
	if err != nil {
		return nil, err
	}
	return wan.Close, nil
}
