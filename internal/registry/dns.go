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
	"sync"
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
	address string        // empty for the system's
	timeout time.Duration // of the lookup of one type of record
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	targets *names.Resolver
}

// nameServer returns the server at an address, which also resolves the targets of its SRV records.
func (s *Set) nameServer(address string) *nameServer {
	n := &nameServer{address: address, timeout: serverTimeout, dial: s.names.Dialer(net.Dialer{Timeout: tcpTimeout}), targets: &s.names}
	if address == "" {
		n.timeout = systemTimeout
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

func (n *nameServer) fetch(ctx context.Context, q discovery.Query, _ Options) (List, error) {
	name, portText, hasPort := strings.Cut(q.Service, ":")
	instances, err := n.lookup(ctx, name, hasPort)
	switch cause := lookupCause(err); {
	case names.NotFound(err):
		return List{}, nil
	case refused(err) && !hasPort:
		return List{}, errors.New("the name server refuses the query; if the name has addresses and no SRV records, add :PORT to service_name")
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

// lookup returns a name's SRV records, else its addresses. With hasPort it also does without a response for the SRV
// records. Otherwise their failure would send requests to the default port of those addresses.
func (n *nameServer) lookup(ctx context.Context, name string, hasPort bool) ([]instance, error) {
	if _, notAddr := netip.ParseAddr(name); notAddr != nil && n.address != "" {
		name = strings.TrimSuffix(name, ".") + "." // the system's search domains are not this server's
	}
	var early sync.WaitGroup
	defer early.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	addresses := sync.OnceValues(func() ([]instance, error) { return n.lookupAddresses(ctx, name) })
	if hasPort { // so that a dead server costs one timeout
		early.Go(func() { _, _ = addresses() })
	}
	instances, err := n.lookupSRV(ctx, name)
	switch {
	case len(instances) > 0:
		return instances, nil
	case err == nil || names.NotFound(err):
		return addresses()
	case hasPort && lookupCause(err) != errTruncated.Error():
		// The failure stays unless there are addresses: the name may have only SRV records.
		if instances, _ = addresses(); len(instances) > 0 {
			return instances, nil
		}
	}
	return nil, err
}

func (n *nameServer) lookupSRV(ctx context.Context, name string) (instances []instance, err error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	_, records, err := n.resolver().LookupSRV(ctx, "", "", name)
	slices.SortFunc(records, func(a, b *net.SRV) int { return cmp.Compare(a.Target, b.Target) }) // Go shuffles them
	for _, r := range records {
		// The target "." says that the service is not available (RFC 2782).
		instances = append(instances, instance{host: r.Target, port: float64(r.Port), weight: float64(max(r.Weight, 1)), priority: r.Priority, healthy: r.Target != "."})
	}
	if records != nil && err != nil { // Go has left out the invalid records
		return append(instances, instance{err: errors.New("a target is not a DNS name")}), nil
	}
	return instances, err
}

// lookupAddresses returns a name's A records, else its AAAA records. A server that has no other to ask refuses the
// query for a type of which it has no record.
func (n *nameServer) lookupAddresses(ctx context.Context, name string) ([]instance, error) {
	instances, err := n.lookupFamily(ctx, "ip4", name)
	if _, otherFamily := errors.AsType[*net.AddrError](err); otherFamily || names.NotFound(err) {
		return n.lookupFamily(ctx, "ip6", name)
	}
	if refused(err) {
		if instances, _ = n.lookupFamily(ctx, "ip6", name); len(instances) > 0 {
			return instances, nil
		}
	}
	return instances, err
}

func (n *nameServer) lookupFamily(ctx context.Context, network, name string) (instances []instance, err error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	addrs, err := n.resolver().LookupNetIP(ctx, network, name)
	for _, addr := range addrs {
		instances = append(instances, instance{host: addr.String(), weight: 1, healthy: true})
	}
	return instances, err
}

func (n *nameServer) resolver() *net.Resolver { // vet:allow the type of the resolver below
	return &net.Resolver{PreferGo: true, StrictErrors: true, Dial: n.connectTCPFirst} // vet:allow names has no SRV, and hides failures behind the last addresses
}

// refused reports whether a lookup got an error code such as REFUSED. Go has the same words for SERVFAIL, which it
// marks as temporary.
func refused(err error) bool {
	failure, ok := errors.AsType[*net.DNSError](err)
	return ok && failure.Err == "server misbehaving" && !failure.IsTemporary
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
