package names

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"
)

const (
	// quickTimeout is how long a name server has in the first pass of a lookup. It is below the shortest
	// timeout of resolv.conf, one second.
	quickTimeout = 800 * time.Millisecond
	// maxLookups bounds the lookups in each pass. A lookup has up to two sockets.
	maxLookups = 128
)

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// system looks names up with Go's resolver, which waits 5 s for a dead name server, and again for each
// search domain. So a quick pass comes first, which leaves a name server out once it has been silent. If that
// finds no address, a patient pass follows, with the system's timeouts.
//
// Where Go calls the operating system's resolver, as on macOS and Windows, the passes do not differ.
type system struct {
	dial      dialFunc      // connects to a name server
	quickWait time.Duration // quickTimeout, except in tests
	// The passes have separate slots, so that names which get no response do not hold up the others for long.
	quick, patient chan struct{}
}

func newSystem() *system {
	return &system{dial: new(net.Dialer).DialContext, quickWait: quickTimeout, quick: make(chan struct{}, maxLookups), patient: make(chan struct{}, maxLookups)}
}

func (s *system) lookup(ctx context.Context, network, host string) ([]netip.Addr, error) {
	pass := func(slots chan struct{}, r *net.Resolver) ([]netip.Addr, error) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		addrs, err := r.LookupNetIP(ctx, network, host)
		if _, ok := errors.AsType[*net.AddrError](err); ok { // the hosts file has only the other family
			return nil, notFound(host)
		}
		return addrs, err
	}
	// Without StrictErrors, one late response would drop an address family or select another search domain.
	quick := &quickDialer{system: s}
	addrs, quickErr := pass(s.quick, &net.Resolver{Dial: quick.dial, StrictErrors: true})
	silent, slow := quick.skipped()
	// A name server that was left out may know a name that the next one does not.
	if (quickErr == nil && !slow) || (NotFound(quickErr) && !silent) {
		return addrs, quickErr
	}
	addrs, err := pass(s.patient, &net.Resolver{Dial: s.connect})
	switch {
	case err != nil && NotFound(quickErr) && !slow:
		return nil, quickErr
	case NotFound(err):
		// Go also says so if the query for the right search domain failed, as when an outage ends during the pass.
		return pass(s.patient, &net.Resolver{Dial: s.connect, StrictErrors: true})
	}
	return addrs, err
}

// connect returns a connection for one query. It is closed when ctx is canceled: Go's resolver would keep
// reading until the deadline.
func (s *system) connect(ctx context.Context, network, server string) (net.Conn, error) {
	conn, err := s.dial(ctx, network, server)
	if err == nil {
		context.AfterFunc(ctx, func() {
			if errors.Is(ctx.Err(), context.Canceled) { // a deadline must be reported as a timeout
				_ = conn.Close()
			}
		})
	}
	return conn, err
}

// quickDialer connects to the name servers in one quick pass.
type quickDialer struct {
	system *system
	// These are sets of the addresses of name servers.
	silent, responded sync.Map
}

// dial relies on Go's resolver to cancel ctx when the query is over.
func (d *quickDialer) dial(ctx context.Context, network, server string) (net.Conn, error) {
	if _, ok := d.silent.Load(server); ok {
		return nil, os.ErrDeadlineExceeded
	}
	query, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(d.system.quickWait, func() {
		d.silent.Store(server, true)
		cancel(os.ErrDeadlineExceeded)
	})
	context.AfterFunc(query, func() {
		if timer.Stop() {
			d.responded.Store(server, true)
		}
	})
	conn, err := d.system.connect(query, network, server)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err} // StrictErrors ignores other types
	}
	return conn, nil
}

// skipped reports whether a name server was left out, and whether one was although it responded to another query.
func (d *quickDialer) skipped() (silent, slow bool) {
	for server := range d.silent.Range {
		_, responded := d.responded.Load(server)
		silent, slow = true, slow || responded
	}
	return silent, slow
}
