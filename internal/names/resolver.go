package names

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	// lookupTimeout bounds one lookup, including its wait for a slot.
	lookupTimeout = time.Minute
	// staleAfter is how long a lookup runs before its callers get the last good addresses.
	staleAfter = 200 * time.Millisecond
	// maxNames bounds the names whose addresses are kept, and those that wait for a lookup.
	maxNames = 16384
)

var errTooManyNames = errors.New("too many names are being looked up")

// Resolver resolves names with the system's configuration. The zero value is ready to use, and it is safe
// for concurrent use.
//
// Each user of names, such as Raft or a gateway's upstreams, has its own Resolver, so that the names of one
// cannot use up the bounds of another. A Resolver has goroutines only during lookups. They end within a
// minute, or with Close.
type Resolver struct {
	// Source replaces the system's resolver in tests.
	Source func(ctx context.Context, network, host string) ([]netip.Addr, error)

	mu      sync.Mutex
	known   *simplelru.LRU[question, []netip.Addr] // nil before the first lookup
	running map[question]*lookup
	closed  bool
	lookups sync.WaitGroup
}

type question struct{ network, host string }

type lookup struct {
	started time.Time
	cancel  context.CancelFunc
	done    chan struct{} // closed once addrs and err are set
	addrs   []netip.Addr
	err     error
}

// LookupNetIP returns the addresses of host for the network "ip", "ip4" or "ip6". IPv4 addresses are not
// mapped to IPv6. Errors are of type [*net.DNSError].
//
// It starts a lookup unless one is running, and the lookup continues when ctx ends. If the lookup fails or
// has taken 200 ms, or half of the time that ctx had left, the result is the last good addresses, if there are any.
// A name that does not exist loses them.
func (r *Resolver) LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error) {
	return r.resolve(ctx, question{network, host}, true)
}

// Refresh is [Resolver.LookupNetIP] for a caller that has the last good addresses: it returns the result of the lookup.
func (r *Resolver) Refresh(ctx context.Context, network, host string) ([]netip.Addr, error) {
	return r.resolve(ctx, question{network, host}, false)
}

func (r *Resolver) resolve(ctx context.Context, q question, allowStale bool) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(q.host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	l, last, err := r.start(q)
	allowStale = allowStale && last != nil
	if err == nil {
		if allowStale {
			wait := time.Until(l.started.Add(staleAfter))
			if deadline, ok := ctx.Deadline(); ok {
				wait = min(wait, time.Until(deadline)/2) // the caller still has to connect
			}
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, wait)
			defer cancel()
		}
		select {
		case <-l.done:
			if err = l.err; err == nil {
				return slices.Clone(l.addrs), nil
			}
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if allowStale && !NotFound(err) {
		return slices.Clone(last), nil
	}
	return nil, dnsError(q.host, err)
}

// start returns the running lookup of q, and the last good addresses.
func (r *Resolver) start(q question) (*lookup, []netip.Addr, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil, nil, net.ErrClosed
	}
	if r.known == nil {
		r.known, _ = simplelru.NewLRU[question, []netip.Addr](maxNames, nil) // fails only without a size
		r.running = map[question]*lookup{}
		if r.Source == nil {
			r.Source = newSystem().lookup
		}
	}
	last, _ := r.known.Get(q)
	if l := r.running[q]; l != nil {
		return l, last, nil
	}
	if len(r.running) == maxNames {
		return nil, last, errTooManyNames
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	l := &lookup{started: time.Now(), cancel: cancel, done: make(chan struct{})}
	r.running[q] = l
	r.lookups.Go(func() {
		defer cancel()
		addrs, err := r.Source(ctx, q.network, q.host)
		r.finish(q, l, addrs, err)
	})
	return l, last, nil
}

func (r *Resolver) finish(q question, l *lookup, addrs []netip.Addr, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil && len(addrs) == 0 {
		err = notFound(q.host)
	}
	l.err = err
	if err == nil {
		for _, a := range addrs {
			l.addrs = append(l.addrs, a.Unmap())
		}
		r.known.Add(q, l.addrs)
	} else if NotFound(err) {
		r.known.Remove(q)
	}
	delete(r.running, q)
	close(l.done)
}

// Close ends the running lookups and waits for them. Later lookups fail.
func (r *Resolver) Close() {
	r.mu.Lock()
	r.closed = true
	for _, l := range r.running {
		l.cancel()
	}
	r.mu.Unlock()
	r.lookups.Wait()
}

// NotFound reports whether err says that a name does not exist, or has no address in the network.
func NotFound(err error) bool {
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && dns.IsNotFound
}

func notFound(host string) error {
	return &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
}

func dnsError(host string, err error) error {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return err
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return &net.DNSError{Name: host, Err: "i/o timeout", UnwrapErr: err, IsTimeout: true}
	}
	return &net.DNSError{Name: host, Err: err.Error(), UnwrapErr: err}
}
