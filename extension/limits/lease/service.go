package lease

import (
	"context"
	"log/slog"
	"sync"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Service gives leases at a server or relay. A group that takes none costs nothing. Its methods are safe
// for concurrent use.
type Service struct {
	parent  Parent
	leads   func() bool
	log     *slog.Logger
	running sync.WaitGroup

	mu     sync.Mutex
	start  func(id string, g *Group) // nil unless Run runs
	groups map[string]*Group
}

// NewService returns a Service that owns the budgets while leads reports true, and otherwise leases them
// from its parent.
func NewService(parent Parent, leads func() bool, log *slog.Logger) *Service {
	return &Service{parent: parent, leads: leads, log: log, groups: map[string]*Group{}}
}

// Run renews the leases of all groups until ctx ends. It returns nil.
func (s *Service) Run(ctx context.Context) error {
	s.mu.Lock()
	s.start = func(id string, g *Group) {
		s.running.Go(func() { g.Run(ctx, func() bool { return s.keep(id, g) }) })
	}
	s.mu.Unlock()
	<-ctx.Done()
	s.mu.Lock()
	s.start = nil
	s.mu.Unlock()
	s.running.Wait()
	return nil
}

// keep reports whether a group is in use, and forgets it if not.
func (s *Service) keep(id string, g *Group) bool {
	g.mu.Lock()
	g.ledger.root = s.leads()
	used := len(g.ledger.children)+g.ledger.counters.Len() > 0 || g.ledger.swept == 0
	g.mu.Unlock()
	if !used {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.groups, id)
	}
	return used
}

// Lease answers a request for the group with an id. The caller has checked that the sender belongs to it.
// Errors are ErrInvalid and ErrFull.
func (s *Service) Lease(id string, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
	g := s.group(id)
	if g == nil {
		return &musterv1.LeaseResponse{CutOff: true}, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ledger.root = s.leads()
	return g.ledger.answer(g.now(), req)
}

func (s *Service) group(id string) *Group {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.groups[id] == nil && s.start != nil {
		s.groups[id] = newGroup(func(ctx context.Context, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
			req.Group = id
			return s.parent(ctx, req)
		}, s.log.With("group", id), false)
		s.start(id, s.groups[id])
	}
	return s.groups[id]
}
