package registry

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/names"
)

const (
	// serverTimeout bounds a query to a name server of the file, as in APISIX.
	serverTimeout = 2 * time.Second
	// systemTimeout bounds a query by resolv.conf, in which a dead name server costs 5 s for each search domain.
	systemTimeout = 30 * time.Second
	// tcpTimeout is how long a name server has to accept a connection, before it is asked over UDP.
	tcpTimeout = time.Second
	// maxLookups bounds the concurrent lookups of SRV targets at a name server of the file.
	maxLookups = 128
)

var errTruncated = errors.New("the response is truncated even over TCP")

// nameServer is a server of the file, or all of the system's resolv.conf.
type nameServer struct {
	address string // empty for the system's
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	targets *names.Resolver
}

// nameServer returns the server at an address, which also resolves the targets of its SRV records.
func (s *Set) nameServer(address string) *nameServer {
	n := &nameServer{address: address, dial: s.names.Dialer(net.Dialer{Timeout: tcpTimeout}), targets: &s.names}
	if address == "" {
		return n
	}
	slots := make(chan struct{}, maxLookups)
	n.targets = &names.Resolver{Source: func(ctx context.Context, network, host string) ([]netip.Addr, error) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			return (&net.Resolver{PreferGo: true, Dial: n.connect}).LookupNetIP(ctx, network, host) // vet:allow the Source of a names.Resolver
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}}
	s.closers = append(s.closers, n.targets.Close)
	return n
}

func (n *nameServer) fetch(ctx context.Context, q discovery.Query, _ Wait) (List, error) {
	name, portText, _ := strings.Cut(q.Service, ":")
	instances, err := n.lookup(ctx, name)
	switch cause := lookupCause(err); {
	case names.NotFound(err):
		return List{}, nil
	case cause == "server misbehaving" || cause == "lame referral":
		return List{}, errors.New("the name server fails or refuses the query")
	case cause == errTruncated.Error():
		return List{}, errTruncated
	case err != nil:
		return List{}, serverError(cause)
	}
	if port, err := strconv.Atoi(portText); err == nil {
		for i := range instances {
			instances[i].port = float64(port)
		}
	}
	return listOf(ctx, n.targets, instances, 0)
}

// lookup returns a name's SRV records, else its A records, else its AAAA records.
func (n *nameServer) lookup(ctx context.Context, name string) (instances []instance, err error) {
	timeout := systemTimeout
	if n.address != "" {
		timeout = serverTimeout
		if _, notAddr := netip.ParseAddr(name); notAddr != nil {
			name = strings.TrimSuffix(name, ".") + "." // the system's search domains are not this server's
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resolver := &net.Resolver{PreferGo: true, StrictErrors: true, Dial: n.connectTCPFirst} // vet:allow names has no SRV, and hides failures behind the last addresses
	_, records, err := resolver.LookupSRV(ctx, "", "", name)
	slices.SortFunc(records, func(a, b *net.SRV) int { return cmp.Compare(a.Target, b.Target) }) // Go shuffles them
	for _, r := range records {
		// The target "." says that the service is not available (RFC 2782).
		instances = append(instances, instance{host: r.Target, port: float64(r.Port), weight: float64(max(r.Weight, 1)), priority: r.Priority, healthy: r.Target != "."})
	}
	if records != nil && err != nil { // Go has left out the invalid records
		return append(instances, instance{err: errors.New("a target is not a DNS name")}), nil
	}
	if len(records) > 0 || (err != nil && !names.NotFound(err)) {
		return instances, err
	}
	addrs, err := resolver.LookupNetIP(ctx, "ip4", name)
	if _, otherFamily := errors.AsType[*net.AddrError](err); otherFamily || names.NotFound(err) {
		addrs, err = resolver.LookupNetIP(ctx, "ip6", name)
	}
	for _, addr := range addrs {
		instances = append(instances, instance{host: addr.String(), weight: 1, healthy: true})
	}
	return instances, err
}

// connect returns a connection for one query. Go's resolver would keep reading from it after ctx is canceled.
func (n *nameServer) connect(ctx context.Context, network, systemServer string) (net.Conn, error) {
	conn, err := n.dial(ctx, network, cmp.Or(n.address, systemServer))
	if err == nil {
		context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })
	}
	return conn, err
}

// connectTCPFirst prefers TCP, since over UDP Consul sends a part of the records without marking the response.
func (n *nameServer) connectTCPFirst(ctx context.Context, network, systemServer string) (net.Conn, error) {
	conn, err := n.connect(ctx, "tcp", systemServer)
	switch {
	case err == nil:
		return &untruncatedConn{Conn: conn}, nil
	case network == "tcp":
		return nil, err
	}
	return n.connect(ctx, network, systemServer)
}

// untruncatedConn fails for a response with the TC flag, which Go's resolver ignores over TCP.
type untruncatedConn struct {
	net.Conn
	offset int
}

func (c *untruncatedConn) Read(p []byte) (int, error) {
	const flagsOffset, truncated = 4, 0x02 // after the length and the ID
	n, err := c.Conn.Read(p)
	if i := flagsOffset - c.offset; i >= 0 && i < n && p[i]&truncated != 0 {
		return 0, errTruncated
	}
	c.offset += n
	return n, err
}

// lookupCause returns the end of a lookup's error, without the name and the addresses before it.
func lookupCause(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	return strings.TrimSpace(text[strings.LastIndexByte(text, ':')+1:])
}
