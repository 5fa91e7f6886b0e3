package dataplane

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// errMoving ends a working stream.
var errMoving = errors.New("moving to a preferred server")

const (
	// handOver is how long the old stream stays open after a move, so that the data plane is never
	// listed as offline.
	handOver = 2 * time.Second
	// stayed is how long a stream must last for the move before it to count as a success.
	stayed = time.Minute
	// Timing.Rebalance doubles this often at most: with each search of a stream, and with each move
	// that did not last.
	searchDoublings, moveDoublings = 3, 6
	// maxSpread bounds the wait that a server can ask for.
	maxSpread = 10 * time.Minute
)

// seekBetter waits until a better server than the one of the stream is available, and returns it; empty
// when ctx ends. moves counts the recent moves that did not last.
func (c *Client) seekBetter(ctx context.Context, server string, moves int) string {
	for n := 0; ; n++ {
		wait := c.cfg.Timing.Rebalance << (min(n, searchDoublings) + min(moves, moveDoublings))
		if !sleep.For(ctx, wait/2+rand.N(wait/2+1)) {
			return ""
		}
		if better := c.better(ctx, server); better != "" {
			return better
		}
	}
}

// better returns a server that receives changes and that the client prefers to this one; any such server
// if this one receives none. It is empty if there is none.
func (c *Client) better(ctx context.Context, server string) string {
	servers := preference(c.upstream.Addresses(ctx), c.cfg.Order, c.cfg.NodeID)
	at := slices.Index(servers, server)
	if at >= 0 && len(servers) == 1 {
		return ""
	}
	here := c.upstream.probe(ctx, server, c.cfg.Timing.Connect)
	stale := status.Code(here.err) == codes.Unavailable
	if at >= 0 && !stale {
		servers = servers[:at]
	}
	// A relay never lengthens its route, or two relays that list each other would form a loop.
	maxHops := uint32(math.MaxUint32)
	if kindOf(c.cfg.TypeURLs) == kindRelay && !stale {
		maxHops = here.GetHops()
	}
	if len(servers) == 0 || !sleep.For(ctx, rand.N(min(max(here.GetSpread().AsDuration(), 1), maxSpread))) {
		return ""
	}
	for _, other := range servers {
		if other == server {
			continue
		}
		if there := c.upstream.probe(ctx, other, c.cfg.Timing.Connect); there.err == nil && there.GetHops() <= maxHops {
			return other
		}
	}
	return ""
}

type probed struct {
	*musterv1.ProbeResponse
	err error
}

// probe asks a server whether it receives changes.
func (u *Upstream) probe(ctx context.Context, server string, timeout time.Duration) probed {
	result, ok := u.probes.get(ctx, server, func() probed {
		conn, err := u.acquire(server)
		if err != nil {
			return probed{err: err}
		}
		defer u.release(conn, false)
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		resp, err := musterv1.NewSourceServiceClient(conn).Probe(ctx, &musterv1.ProbeRequest{})
		return probed{resp, err}
	})
	if !ok {
		return probed{err: ctx.Err()}
	}
	return result
}
