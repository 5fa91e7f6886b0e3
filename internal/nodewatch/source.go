package nodewatch

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/registry"
	"github.com/musterhq/muster/internal/sleep"
)

const (
	// retryInterval is the longest pause after a failed query, and that between the probes of a server.
	retryInterval = 5 * time.Second
	// waitInterval is the least time between the requests of a query that waits for changes.
	waitInterval = time.Second
	// waitAfterPause limits a request that follows a pause. A Consul that has restarted in the pause has a lower index,
	// and holds a request with the old one for the whole wait, whatever changes.
	waitAfterPause = 5 * time.Second
)

// source is a registry and the health of its servers. It is safe for concurrent use.
type source struct {
	servers           []string
	interval, maxWait time.Duration
	fetch             func(ctx context.Context, server int, q discovery.Query, w registry.Wait) (registry.List, error)
	log               *slog.Logger
	// polls and waiting have an element for each poll under way, and for each query that may wait.
	polls, waiting chan struct{}
	// retries has one for each poll after a failure. Names that hang must leave room for the others.
	retries chan struct{}

	mu     sync.Mutex
	health []serverHealth
	// responding has the running queries whose last request got a response.
	responding map[discovery.Query]bool
	// witness is the running query that last got a response. Its failure is the server's fault, while that of another
	// may be a DNS zone's.
	witness   discovery.Query
	suspended bool
	waits     context.Context // ends the requests that wait
	endWaits  context.CancelFunc
}

func newSource(r *registry.Registry, log *slog.Logger) *source {
	s := &source{
		servers: r.Servers, interval: r.Interval, maxWait: r.MaxWait, fetch: r.Fetch, log: log, health: make([]serverHealth, len(r.Servers)),
		polls: make(chan struct{}, registry.MaxPolls), waiting: make(chan struct{}, registry.MaxWaiting),
		retries: make(chan struct{}, registry.MaxPolls/2), responding: map[discovery.Query]bool{},
	}
	s.waits, s.endWaits = context.WithCancel(context.Background())
	return s
}

// outcome is the result of a request to a server.
type outcome struct {
	registry.List
	server int
	err    error
}

// repeat runs a query until ctx ends. record gets each outcome.
func (s *source) repeat(ctx context.Context, q discovery.Query, record func(outcome)) {
	defer s.forget(q)
	var last outcome
	var limit time.Duration // of the next wait
	waits := false
	defer func() { s.setWaiting(waits, false) }()
	for {
		began := time.Now()
		if waits {
			last, waits = s.wait(ctx, q, last.server, registry.Wait{Index: last.Index, Limit: limit})
		}
		if !waits || last.Instances == 0 {
			last = s.poll(ctx, q, !waits && last.err != nil)
		}
		if ctx.Err() != nil {
			return
		}
		record(last)
		waits = s.setWaiting(waits, last.Index != 0 && s.waitsAt(last.server) != nil)
		pause := s.interval
		if last.err != nil {
			pause = min(pause, retryInterval)
		}
		pause -= rand.N(pause/5 + 1) //nolint:gosec // jitter
		if waits {
			pause = waitInterval - time.Since(began)
		}
		limit = 0
		if pause > 0 {
			limit = waitAfterPause
		}
		if !sleep.For(ctx, pause) {
			return
		}
	}
}

// setWaiting takes or returns a query's place among those that wait, and reports whether the query has one.
func (s *source) setWaiting(has, wants bool) bool {
	switch {
	case has && !wants:
		<-s.waiting
	case wants && !has:
		select {
		case s.waiting <- struct{}{}:
		default:
			return false
		}
	}
	return wants
}

// releaseAfter returns a place among those that wait once the server has forgotten a canceled request.
func (s *source) releaseAfter(d time.Duration) { time.AfterFunc(d, func() { <-s.waiting }) }

// wait returns the outcome after a change, and whether the query still has its place. It has no outcome if the query
// must stop waiting.
func (s *source) wait(ctx context.Context, q discovery.Query, server int, w registry.Wait) (o outcome, waits bool) {
	allowed := s.waitsAt(server)
	if allowed == nil {
		return outcome{}, true
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(allowed, cancel)()
	began := time.Now()
	o = s.ask(ctx, server, q, w)
	if ctx.Err() == nil {
		return o, true
	}
	s.releaseAfter(s.maxWait - time.Since(began))
	return outcome{}, false
}

// poll asks the servers in turn until one lists an instance: another may just have restarted. It asks those that
// fail only if no other responds.
func (s *source) poll(ctx context.Context, q discovery.Query, retry bool) (best outcome) {
	if retry {
		defer acquire(ctx, s.retries)()
	}
	defer acquire(ctx, s.polls)()
	order, healthy := s.order()
	for i, server := range order {
		if i > 0 && (best.Instances > 0 || (i >= healthy && !registry.ServerFault(best.err))) {
			break
		}
		if o := s.ask(ctx, server, q, registry.Wait{}); i == 0 || o.err == nil || registry.ServerFault(best.err) {
			best = o
		}
	}
	return best
}

// acquire waits for a slot, or until ctx ends.
func acquire(ctx context.Context, slots chan struct{}) (release func()) {
	select {
	case slots <- struct{}{}:
		return func() { <-slots }
	case <-ctx.Done():
		return func() {}
	}
}

func (s *source) ask(ctx context.Context, server int, q discovery.Query, w registry.Wait) outcome {
	response, err := s.fetch(ctx, server, q, w)
	if ctx.Err() != nil {
		return outcome{err: ctx.Err()}
	}
	s.observe(server, q, err)
	return outcome{response, server, err}
}
