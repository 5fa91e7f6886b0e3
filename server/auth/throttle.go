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
	brakeInterval = time.Second
	brakeBurst    = 10
	// brakeLongest is the longest that an answer is held back.
	brakeLongest = 5 * time.Second
	// brakeAddresses and brakeHeld bound the memory that strangers can take: the addresses that
	// are remembered, and the answers that are held back at a time. Further ones go out at once.
	brakeAddresses = 10_000
	brakeHeld      = 1000
)

// brake slows down callers who try keys. It holds back the answers to wrong keys only, so others
// at the same address notice nothing.
type brake struct {
	mu sync.Mutex
	// next is when an address may have its next answer.
	next *lru.Cache[netip.Addr, time.Time]
	held chan struct{}
}

func newBrake() *brake {
	next, _ := lru.New[netip.Addr, time.Time](brakeAddresses) // fails only for a size below 1
	return &brake{next: next, held: make(chan struct{}, brakeHeld)}
}

// hold returns when a wrong key from an address may be answered, or ctx ends.
func (b *brake) hold(ctx context.Context, from netip.Addr) {
	wait := b.delay(from, time.Now())
	if wait <= 0 {
		return
	}
	select {
	case b.held <- struct{}{}:
		defer func() { <-b.held }()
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

func (b *brake) delay(from netip.Addr, now time.Time) time.Duration {
	if from = from.Unmap().WithZone(""); from.Is6() {
		subnet, _ := from.Prefix(64) // one host may use all of its addresses
		from = subnet.Addr()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	next, _ := b.next.Get(from)
	if earliest := now.Add(-brakeBurst * brakeInterval); next.Before(earliest) {
		next = earliest
	}
	next = next.Add(brakeInterval)
	if latest := now.Add(brakeLongest); next.After(latest) {
		next = latest
	}
	b.next.Add(from, next)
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
