package nodewatch

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/registry"
	"github.com/musterhq/muster/internal/sleep"
)

// serverHealth is what a source knows of one server.
type serverHealth struct {
	fault
	// doubted is set if a query other than the witness has got no response since the last probe.
	doubted bool
	// failures counts the results that have shown the server to fail.
	failures int
}

// order returns the servers, the failing ones last, and how many are healthy.
func (s *source) order() (order []int, healthy int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var failing []int
	for i, h := range s.health {
		if h.cause == "" {
			order = append(order, i)
		} else {
			failing = append(failing, i)
		}
	}
	return append(order, failing...), len(order)
}

// waitsAt returns the context of the requests that wait at a server, or nil unless it is the first healthy one.
func (s *source) waitsAt(server int) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.suspended || server != slices.IndexFunc(s.health, func(h serverHealth) bool { return h.cause == "" }) {
		return nil
	}
	return s.waits
}

// suspend turns all queries into polls, or lets them wait again.
func (s *source) suspend(suspended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspended = suspended
	s.interruptWaits()
}

// interruptWaits needs the lock.
func (s *source) interruptWaits() {
	s.endWaits()
	s.waits, s.endWaits = context.WithCancel(context.Background())
}

// observe takes the result of a query's request, and returns the server's failures.
func (s *source) observe(server int, q discovery.Query, err error) (failures int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.responding, q)
	switch {
	case !registry.ServerFault(err):
		s.witness, s.responding[q] = q, true
	case s.witness != q && s.witness != (discovery.Query{}):
		s.health[server].doubted = true
		return s.health[server].failures
	}
	s.judge(server, q, err)
	return s.health[server].failures
}

// forget takes the end of a query, so that no probe asks for a removed service.
func (s *source) forget(q discovery.Query) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.responding, q)
	if s.witness != q {
		return
	}
	s.witness = discovery.Query{}
	for s.witness = range s.responding {
		break
	}
}

// judge sets the health of a server by a result; it needs the lock.
func (s *source) judge(server int, q discovery.Query, err error) {
	h := &s.health[server]
	var ofServer error
	if registry.ServerFault(err) {
		h.failures++
		ofServer = fmt.Errorf("%s: %w", q.Type, err)
		if h.cause == "" && !slices.ContainsFunc(s.health[:server], func(h serverHealth) bool { return h.cause == "" }) {
			s.interruptWaits()
		}
	}
	if h.set(ofServer) {
		h.write(s.log, "server", s.servers[server])
	}
}

// probe asks a server for the witness whenever the queries do not show its health, until ctx ends: they avoid a server
// that fails, and those that wait take a minute to notice one that hangs.
func (s *source) probe(ctx context.Context, server int) {
	for sleep.For(ctx, retryInterval) {
		due := len(s.waiting) > 0 && s.waitsAt(server) != nil
		s.mu.Lock()
		h, q := s.health[server], s.witness
		s.health[server].doubted = false
		s.mu.Unlock()
		if due = due || h.doubted || h.cause != ""; !due || q.Type == "" {
			continue
		}
		if _, err := s.fetch(ctx, server, q, registry.Options{}); ctx.Err() == nil {
			s.mu.Lock()
			s.judge(server, q, err)
			s.mu.Unlock()
		}
	}
}
