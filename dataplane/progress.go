package dataplane

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/pace"
	"github.com/musterhq/muster/internal/slowlink"
)

// traffic counts the bytes of a connection. gRPC delivers whole messages only, and a response
// of 4 MB may take minutes.
type traffic struct {
	out, both atomic.Int64
	meter     slowlink.Meter // of both directions
}

func (t *traffic) add(n int) {
	t.both.Add(int64(n))
	t.meter.Add(n)
}

// counting are credentials that count the bytes of their connections. Unlike a dialer they see
// every connection. If DialOptions set other credentials, nothing is counted and no wait is
// extended.
type counting struct {
	credentials.TransportCredentials
	to *traffic
}

func (c counting) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	slowlink.LimitUnsent(raw)
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if err != nil {
		return nil, nil, err
	}
	return countedConn{conn, c.to}, info, nil
}

func (c counting) Clone() credentials.TransportCredentials {
	return counting{c.TransportCredentials.Clone(), c.to}
}

type countedConn struct {
	net.Conn
	to *traffic
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.to.add(n)
	return n, err
}

func (c countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.to.out.Add(int64(n))
	c.to.add(n)
	return n, err
}

// The traffic that extends a wait; leastBytes is for very short ones.
const (
	leastRate  = pace.LeastRate
	leastBytes = 1 << 10
)

// progress decides whether to extend a wait.
type progress struct {
	passed *atomic.Int64
	seen   int64
	waited time.Duration
}

func newProgress(passed *atomic.Int64) *progress {
	return &progress{passed: passed, seen: passed.Load()}
}

// reset starts a new count.
func (p *progress) reset() { p.seen, p.waited = p.passed.Load(), 0 }

// enough reports whether the traffic during a wait justifies another one.
func (p *progress) enough(waited time.Duration) bool {
	now := p.passed.Load()
	n := now - p.seen
	p.seen = now
	p.waited += waited
	return p.waited < pace.MostExtension && n >= max(leastBytes, int64(leastRate*waited.Seconds()))
}

// send sends requests. It fails if the server does not read them, and returns early with a
// state that a search of the fallback store has found.
func (c *Client) send(w openStream, requests ...*discoveryv3.DeltaDiscoveryRequest) (kept *State, err error) {
	sent := make(chan error, 1)
	w.tasks.Go(func() { // ends with the stream
		for _, r := range requests {
			if err := w.Send(r); err != nil {
				sent <- err
				return
			}
		}
		sent <- nil
	})
	within := c.cfg.Timing.FirstResponse
	unread, p := time.NewTimer(within), newProgress(&w.conn.traffic.out)
	defer unread.Stop()
	for {
		select {
		case err := <-sent:
			return nil, err
		case <-unread.C:
			if !p.enough(within) {
				return nil, errUnread
			}
			unread.Reset(within)
		case kept := <-c.searchResult():
			c.searchDone()
			if kept != nil {
				return kept, nil
			}
		}
	}
}

// BusyAt returns when the connection to a server last carried data at the rate that extends timeouts, for
// callers of Use; zero if it never has.
func (u *Upstream) BusyAt(server string) time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	if c := u.conns[server]; c != nil {
		return c.traffic.meter.Busy()
	}
	return time.Time{}
}

// tookTooLong reports whether a server ended a stream while the first request was on its way, as on
// a very slow link. A fresh stream has a short one.
func tookTooLong(err error) bool {
	st := status.Convert(err)
	return st.Code() == codes.DeadlineExceeded && strings.HasPrefix(st.Message(), "no request came")
}
