package relayapi

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/grouplist"
)

// checkInterval is how often the service checks for news.
const checkInterval = 100 * time.Millisecond

// news is all that streams pass on to their relays, at one moment. It is immutable.
type news struct {
	offer   grouplist.Offer // the last one that was known
	known   bool            // whether there has been one
	refusal error           // why relays can follow no group
	route   *musterv1.RelayRoute
	revoked *revoked.List
	watches map[string]*musterv1.TrafficWatch
	// waited has the groups in which somebody waits for acknowledgements.
	waited []string
	// outdated is closed when there is newer news.
	outdated chan struct{}
}

func (n *news) equal(o *news) bool {
	return n.offer == o.offer && n.known == o.known && (n.refusal == nil) == (o.refusal == nil) && proto.Equal(n.route, o.route) &&
		n.revoked == o.revoked && maps.Equal(n.watches, o.watches) && slices.Equal(n.waited, o.waited)
}

// newsFeed checks for news once for all streams, while there are any. A write that changes none wakes no stream.
type newsFeed struct {
	cfg *Config

	members sync.Mutex // guards the next two, and is locked before mu
	streams int
	stop    func()

	mu      sync.Mutex
	current *news
	// For Groups that do not implement grouplist.Offering: their Watch, their last Changes, and whether to list them again.
	wake    <-chan struct{}
	changes uint64
	stale   bool
}

// join adds a stream, until it calls leave.
func (f *newsFeed) join() (leave func()) {
	f.members.Lock()
	defer f.members.Unlock()
	if f.streams++; f.streams == 1 {
		f.stop = f.start()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stale = true // a new relay also gets the changes that nothing announces
	return func() {
		f.members.Lock()
		defer f.members.Unlock()
		if f.streams--; f.streams == 0 {
			f.stop()
		}
	}
}

func (f *newsFeed) start() (stop func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current = &news{outdated: make(chan struct{})}
	unwatch := func() {}
	if _, ok := f.cfg.Groups.(grouplist.Offering); !ok {
		f.wake, unwatch = f.cfg.Groups.Watch()
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		tick := time.NewTicker(checkInterval)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				f.check()
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
		unwatch()
	}
}

// last returns the result of the last check.
func (f *newsFeed) last() *news {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.current
}

// check returns the news of this moment. Only a stream that has joined may call it.
func (f *newsFeed) check() *news {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := &news{offer: f.current.offer, known: f.current.known, route: f.cfg.Route()}
	if offer, err := f.offer(); err == nil {
		next.offer, next.known = offer, true
	} else if status.Code(err) == codes.FailedPrecondition {
		next.refusal = err
	}
	next.waited = f.cfg.Fleet.WaitingFor()
	if f.cfg.Revoked != nil {
		next.revoked = f.cfg.Revoked()
	}
	if f.cfg.TrafficWatches != nil {
		next.watches = f.cfg.TrafficWatches()
	}
	if !next.equal(f.current) {
		close(f.current.outdated)
		f.current, next.outdated = next, make(chan struct{})
	}
	return f.current
}

// offer returns the current groups. It reads all of them only after a change. The lock must be held.
func (f *newsFeed) offer() (grouplist.Offer, error) {
	if o, ok := f.cfg.Groups.(grouplist.Offering); ok {
		return o.Offer()
	}
	select {
	case <-f.wake:
		f.stale = true
	default:
	}
	if p, ok := f.cfg.Groups.(Polled); ok {
		now := p.Changes()
		f.stale, f.changes = f.stale || now != f.changes, now
	}
	offer := f.current.offer
	if !f.stale {
		return offer, nil
	}
	all, err := f.cfg.Groups.Groups()
	if err != nil {
		return offer, err
	}
	f.stale, offer.Served = false, offer.Served.WithOnly(all)
	if p, ok := f.cfg.Groups.(pendingGroups); ok {
		offer.Pending = offer.Pending.WithOnly(p.Pending())
	}
	return offer, nil
}
