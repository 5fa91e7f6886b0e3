package nodewatch

import (
	"context"
	"errors"
	"log/slog"
	"math"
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
	fetch             func(ctx context.Context, server int, q discovery.Query, o registry.Options) (registry.List, error)
	seesInstances     func(ctx context.Context, server int) (bool, error)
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
		servers: r.Servers, interval: r.Interval, maxWait: r.MaxWait, fetch: r.Fetch, seesInstances: r.SeesInstances,
		log: log, health: make([]serverHealth, len(r.Servers)),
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
	// failures is the server's count after the request.
	failures int
}

// repeat runs a query until ctx ends. record gets each outcome, and the verdict if its list is empty.
func (s *source) repeat(ctx context.Context, q discovery.Query, record func(outcome, verdict)) {
	defer s.forget(q)
	var last outcome
	var limit time.Duration // of the next wait
	seen := newEvidence(q.Type)
	waits := false
	defer func() { s.setWaiting(waits, false) }()
	for {
		began := time.Now()
		var round []outcome
		if waits {
			round, waits = s.wait(ctx, q, last.server, registry.Options{Index: last.Index, Limit: limit})
		}
		if len(round) > 0 && round[0].Instances > 0 {
			last = round[0]
		} else {
			polled := s.poll(ctx, q, last.err != nil)
			last, round = best(polled), append(round, polled...)
		}
		seen.add(round)
		var v verdict
		if last.err == nil && last.Instances == 0 {
			v = s.judgeEmpty(ctx, seen)
		}
		if ctx.Err() != nil {
			return
		}
		record(last, v)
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

// judgeEmpty returns the verdict on an empty list. It asks Consul about the token at most once after a list with nodes.
func (s *source) judgeEmpty(ctx context.Context, seen *evidence) verdict {
	if seen.needsTokenCheck() {
		defer acquire(ctx, s.polls)()
		seen.addTokenCheck(s.seesInstances(ctx, seen.listed.server))
	}
	return seen.verdict()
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
func (s *source) wait(ctx context.Context, q discovery.Query, server int, options registry.Options) (round []outcome, waits bool) {
	allowed := s.waitsAt(server)
	if allowed == nil {
		return nil, true
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(allowed, cancel)()
	began := time.Now()
	o := s.ask(ctx, server, q, options)
	if ctx.Err() == nil {
		return []outcome{o}, true
	}
	s.releaseAfter(s.maxWait - time.Since(began))
	return nil, false
}

// poll asks the servers in turn until one lists an instance: another may just have restarted. It asks those that
// fail only if no other responds. It returns at least one outcome.
func (s *source) poll(ctx context.Context, q discovery.Query, retry bool) (round []outcome) {
	if retry {
		defer acquire(ctx, s.retries)()
	}
	defer acquire(ctx, s.polls)()
	order, healthy := s.order()
	for i, server := range order {
		round = append(round, s.ask(ctx, server, q, registry.Options{}))
		if o := best(round); o.Instances > 0 || (i+1 >= healthy && !registry.ServerFault(o.err)) {
			break
		}
	}
	return round
}

// best returns the outcome of a poll that counts: the last list, else a fault of the query, else the newest stale list,
// else the last fault of a server.
func best(round []outcome) outcome {
	chosen := round[0]
	for _, o := range round[1:] {
		if o.err == nil || (registry.ServerFault(chosen.err) && (!registry.ServerFault(o.err) || staleAge(o) <= staleAge(chosen))) {
			chosen = o
		}
	}
	return chosen
}

// staleAge returns the age of the nodes in a failed outcome, or the largest duration if it has none.
func staleAge(o outcome) time.Duration {
	if stale, ok := errors.AsType[*registry.StaleError](o.err); ok && len(stale.Nodes) > 0 {
		return stale.Age
	}
	return math.MaxInt64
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

func (s *source) ask(ctx context.Context, server int, q discovery.Query, options registry.Options) outcome {
	response, err := s.fetch(ctx, server, q, options)
	if ctx.Err() != nil {
		return outcome{err: ctx.Err()}
	}
	return outcome{List: response, server: server, err: err, failures: s.observe(server, q, err)}
}
