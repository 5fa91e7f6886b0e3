package raftstore

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"
)

// keepMembers runs autopilot on the leader until ctx ends: it promotes servers that keep up
// and, if configured, removes dead ones.
func (s *Store) keepMembers(ctx context.Context) {
	s.updateOwnAddress(ctx)
	pilot := &pilot{s: s, ctx: ctx, seen: map[raft.ServerID]time.Time{}}
	ap := autopilot.New(pilotRaft{s.raft, s}, pilot,
		autopilot.WithLogger(newRaftLogger(s.logger, "raft")),
		autopilot.WithUpdateInterval(s.cfg.Autopilot.interval),
		autopilot.WithReconcileInterval(s.cfg.Autopilot.interval),
	)
	ap.Start(ctx)
	<-ctx.Done()
	<-ap.Stop()
	pilot.removals.Wait()
	s.reach.replacement.Store(nil)
}

// updateOwnAddress writes the leader's current address into the configuration, for servers
// that join.
func (s *Store) updateOwnAddress(ctx context.Context) {
	own := s.trans.LocalAddr()
	servers, index := s.configuration()
	if !slices.ContainsFunc(servers, func(m raft.Server) bool { return string(m.ID) == s.id && m.Address != own }) {
		return
	}
	if err := s.await(ctx, s.raft.AddVoter(raft.ServerID(s.id), own, index, s.cfg.ApplyTimeout)); err != nil {
		s.logger.Warn("cannot publish this server's new address", "address", own, "error", err)
	}
}

// pilotRaft is raft as autopilot sees it. Autopilot's view of the cluster may be a second
// old; without the check in AddVoter it would bring back a server that was just removed.
type pilotRaft struct {
	*raftNode
	s *Store
}

// AddVoter promotes a server if it is still a non-voting member, at its current address.
func (r pilotRaft) AddVoter(id raft.ServerID, _ raft.ServerAddress, _ uint64, timeout time.Duration) raft.IndexFuture {
	servers, index := r.s.configuration()
	for _, server := range servers {
		switch {
		case server.ID != id:
		case server.Suffrage == raft.Voter:
			return doneFuture{index: index}
		default:
			return r.raftNode.AddVoter(id, server.Address, index, timeout)
		}
	}
	return doneFuture{err: fmt.Errorf("server %q: %w", id, ErrNotMember)}
}

// doneFuture is a future whose outcome is known.
type doneFuture struct {
	index uint64
	err   error
}

func (f doneFuture) Error() error  { return f.err }
func (f doneFuture) Index() uint64 { return f.index }

// pilot gives autopilot the state of the servers. Autopilot calls it from its own goroutines.
type pilot struct {
	s        *Store
	ctx      context.Context // of the term
	removals sync.WaitGroup

	mu   sync.Mutex
	seen map[raft.ServerID]time.Time // when a server last answered
}

var _ autopilot.ApplicationIntegration = (*pilot)(nil)

func (p *pilot) AutopilotConfig() *autopilot.Config {
	c := p.s.cfg.Autopilot
	return &autopilot.Config{
		CleanupDeadServers:      c.MinQuorum > 0,
		LastContactThreshold:    2 * p.s.cfg.HeartbeatTimeout,
		MaxTrailingLogs:         c.MaxTrailing,
		MinQuorum:               c.MinQuorum,
		ServerStabilizationTime: c.Stabilize,
	}
}

func (p *pilot) NotifyState(*autopilot.State) {}

func (p *pilot) FetchServerStats(ctx context.Context, servers map[raft.ServerID]*autopilot.Server) map[raft.ServerID]*autopilot.ServerStats {
	type answer struct {
		id raft.ServerID
		st Status
		ok bool
	}
	answers := make(chan answer, len(servers))
	var wg sync.WaitGroup
	for id := range servers {
		wg.Go(func() {
			st, err := p.s.statusOf(ctx, string(id))
			answers <- answer{id, st, err == nil}
		})
	}
	wg.Wait()
	close(answers)
	stats := map[raft.ServerID]*autopilot.ServerStats{}
	var statuses []Status
	p.mu.Lock()
	defer p.mu.Unlock()
	for a := range answers {
		// Without an entry for a silent server autopilot would keep its last one.
		stats[a.id] = &autopilot.ServerStats{LastContact: -1}
		if a.ok {
			p.seen[a.id] = time.Now()
			stats[a.id] = &autopilot.ServerStats{LastContact: a.st.LastContact, LastTerm: a.st.LastTerm, LastIndex: a.st.LastIndex}
			statuses = append(statuses, a.st)
		}
	}
	p.s.reach.replacement.Store(replacementOf(p.s.id, p.s.servers(), statuses))
	return stats
}

func (p *pilot) KnownServers() map[raft.ServerID]*autopilot.Server {
	known := map[raft.ServerID]*autopilot.Server{}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, server := range p.s.servers() {
		if _, there := p.seen[server.ID]; !there {
			// A new leader does not know how long a server has been silent.
			p.seen[server.ID] = time.Now()
		}
		status := autopilot.NodeAlive
		if time.Since(p.seen[server.ID]) > p.s.cfg.Autopilot.DeadAfter {
			status = autopilot.NodeFailed
		}
		known[server.ID] = &autopilot.Server{
			ID: server.ID, Name: string(server.ID), Address: server.Address,
			NodeStatus: status, NodeType: autopilot.NodeVoter, RaftVersion: int(raft.ProtocolVersionMax),
			IsLeader: string(server.ID) == p.s.id,
		}
	}
	return known
}

// RemoveFailedServer removes a dead server in the background, as autopilot requires.
func (p *pilot) RemoveFailedServer(server *autopilot.Server) {
	p.removals.Go(func() {
		ctx, cancel := p.s.bound(p.ctx)
		defer cancel()
		p.s.logger.Warn("removing a server that has been unreachable for too long", "id", server.ID, "address", server.Address)
		if err := p.s.removeAsLeader(ctx, string(server.ID), false); err != nil {
			p.s.logger.Warn("cannot remove the dead server", "id", server.ID, "error", err)
		}
	})
}
