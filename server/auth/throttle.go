package auth

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/grpc/peer"
)

// The limits for wrong keys from one address: a few are answered at once, then one a second.
const (
	throttleInterval = time.Second
	throttleBurst    = 10
	// throttleLongest is the longest that an answer is held back.
	throttleLongest = 5 * time.Second
	// throttleAddresses and throttleHeld bound the memory that strangers can take: the addresses that
	// are remembered, and the answers that are held back at a time. Further ones go out at once.
	throttleAddresses = 10_000
	throttleHeld      = 1000
)

// keyThrottle slows down callers who try keys. It holds back the answers to wrong keys only, so others
// at the same address notice nothing.
type keyThrottle struct {
	mu sync.Mutex
	// next is when an address may have its next answer.
	next *lru.Cache[netip.Addr, time.Time]
	held chan struct{}
}

func newKeyThrottle() *keyThrottle {
	next, _ := lru.New[netip.Addr, time.Time](throttleAddresses) // fails only for a size below 1
	return &keyThrottle{next: next, held: make(chan struct{}, throttleHeld)}
}

// hold returns when a wrong key from an address may be answered, or ctx ends.
func (t *keyThrottle) hold(ctx context.Context, from netip.Addr) {
	wait := t.delay(from, time.Now())
	if wait <= 0 {
		return
	}
	select {
	case t.held <- struct{}{}:
		defer func() { <-t.held }()
	default:
		return
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

func (t *keyThrottle) delay(from netip.Addr, now time.Time) time.Duration {
	if from = from.Unmap().WithZone(""); from.Is6() {
		subnet, _ := from.Prefix(64) // one host may use all of its addresses
		from = subnet.Addr()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	next, _ := t.next.Get(from)
	if earliest := now.Add(-throttleBurst * throttleInterval); next.Before(earliest) {
		next = earliest
	}
	next = next.Add(throttleInterval)
	if latest := now.Add(throttleLongest); next.After(latest) {
		next = latest
	}
	t.next.Add(from, next)
	return next.Sub(now)
}

// peerIP returns the address of the caller of a gRPC method.
func peerIP(ctx context.Context) netip.Addr {
	if p, ok := peer.FromContext(ctx); ok {
		if tcp, ok := p.Addr.(*net.TCPAddr); ok {
			return tcp.AddrPort().Addr()
		}
	}
	return netip.Addr{}
}
