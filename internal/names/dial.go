package names

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"strings"
	"time"
)

// attemptDelay is how long an address has before the next one is tried as well.
const attemptDelay = 300 * time.Millisecond

// Dial is [net.Dialer.DialContext] with the addresses of [Resolver.LookupNetIP].
func (r *Resolver) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return r.Dialer(net.Dialer{})(ctx, network, address)
}

// Dialer returns a [Resolver.Dial] with the options of d. The Timeout of d includes the lookup, and its
// Control sees each resolved address.
func (r *Resolver) Dialer(d net.Dialer) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		host, port, err := net.SplitHostPort(address)
		if _, notIP := netip.ParseAddr(host); err != nil || notIP == nil || host == "" || strings.HasPrefix(network, "unix") {
			return d.DialContext(ctx, network, address)
		}
		if d.Timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, d.Timeout)
			defer cancel()
		}
		addrs, err := r.LookupNetIP(ctx, "ip"+strings.TrimLeft(network, "tcpud"), host) // tcp4 needs ip4
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
		return dialFirst(ctx, alternate(addrs), func(ctx context.Context, ip netip.Addr) (net.Conn, error) {
			return d.DialContext(ctx, network, net.JoinHostPort(ip.String(), port))
		})
	}
}

// alternate orders addresses so that the families take turns, beginning with that of the first.
func alternate(addrs []netip.Addr) []netip.Addr {
	var preferred, other, out []netip.Addr
	for _, a := range addrs {
		if a.Is4() == addrs[0].Is4() {
			preferred = append(preferred, a)
		} else {
			other = append(other, a)
		}
	}
	both := min(len(preferred), len(other))
	for i := range both {
		out = append(out, preferred[i], other[i])
	}
	return append(append(out, preferred[both:]...), other[both:]...)
}

// dialFirst returns the first connection to any address, or else the first error. As in RFC 8305, an attempt
// starts when another fails, or attemptDelay after the last one.
func dialFirst(ctx context.Context, addrs []netip.Addr, dial func(context.Context, netip.Addr) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results := make(chan result)
	delay := time.NewTimer(attemptDelay)
	defer delay.Stop()
	var first result
	for next, running := 0, 0; ; {
		if next == 0 || (next < len(addrs) && ctx.Err() == nil) {
			ip := addrs[next]
			next, running = next+1, running+1
			go func() {
				conn, err := dial(ctx, ip)
				results <- result{conn, err}
			}()
			delay.Reset(attemptDelay)
		}
		if running == 0 {
			break
		}
		select {
		case <-delay.C:
		case r := <-results:
			running--
			switch {
			case r.err != nil:
				first.err = cmp.Or(first.err, r.err)
			case first.conn != nil:
				_ = r.conn.Close()
			default:
				first.conn = r.conn
				cancel()
			}
		}
	}
	if first.conn == nil {
		return nil, first.err
	}
	return first.conn, nil
}
