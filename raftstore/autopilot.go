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
	pilot := &pilot{s: s, ctx: ctx}
	ap := autopilot.New(pilotRaft{s.raft, pilot}, pilot,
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
	turn, err := s.awaitMemberTurn(ctx)
	if err != nil {
		return // the term has ended
	}
	defer turn.end()
	if !slices.ContainsFunc(s.servers(), func(m raft.Server) bool { return string(m.ID) == s.id && m.Address != own }) {
		return
	}
	if err := turn.await(ctx, s.raft.AddVoter(raft.ServerID(s.id), own, 0, s.cfg.ApplyTimeout)); err != nil {
		s.logger.Warn("cannot publish this server's new address", "address", own, "error", err)
	}
}

// pilotRaft is raft as autopilot sees it. Autopilot's view of the cluster may be a second
// old; without the check in AddVoter it would bring back a server that was just removed, or
// give its vote to a replacement.
type pilotRaft struct {
	*raftNode
	pilot *pilot
}

// AddVoter promotes a server if it is still a non-voting member, at its current address.
func (r pilotRaft) AddVoter(id raft.ServerID, _ raft.ServerAddress, _ uint64, timeout time.Duration) raft.IndexFuture {
	ctx := context.Background() // every turn ends with its change, and so with the term
	turn, err := r.pilot.s.awaitMemberTurn(ctx)
	if err != nil {
		return doneFuture{err}
	}
	defer turn.end()
	for _, server := range r.pilot.s.servers() {
		switch {
		case server.ID != id:
		case server.Suffrage == raft.Voter:
			return doneFuture{}
		case r.pilot.hasAnswered(id):
			return doneFuture{turn.await(ctx, r.raftNode.AddVoter(id, server.Address, 0, timeout))}
		}
	}
	return doneFuture{fmt.Errorf("server %q: %w", id, ErrNotMember)}
}

// doneFuture is a future whose outcome is known. Autopilot does not use its index.
type doneFuture struct{ err error }

func (f doneFuture) Error() error { return f.err }
func (doneFuture) Index() uint64  { return 0 }

// pilot gives autopilot the state of the servers. Autopilot calls it from its own goroutines.
type pilot struct {
	s        *Store
	ctx      context.Context // of the term
	removals sync.WaitGroup

	mu       sync.Mutex
	contacts map[raft.ServerID]*contact // of the members, as of the last call of KnownServers
}

// contact is the leader's contact with one incarnation of a server.
type contact struct {
	incarnation uint64
	// at is when the server last answered. A new leader does not know how long a server has been silent, so this
	// begins as the time at which the leader first saw the server.
	at       time.Time
	answered bool
	// replaced is set while autopilot has the health of a removed server with this ID.
	replaced bool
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
		switch c := p.contacts[a.id]; {
		case c == nil: // it has left
		case c.replaced:
			c.replaced = false // one poll without contact restarts the wait for a vote
		case a.ok:
			c.at, c.answered = time.Now(), true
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
	before, incarnations := p.contacts, p.s.Incarnations()
	p.contacts = map[raft.ServerID]*contact{}
	for _, server := range p.s.servers() {
		c, incarnation := before[server.ID], incarnations[string(server.ID)]
		if c == nil || c.incarnation != incarnation {
			c = &contact{incarnation: incarnation, at: time.Now(), replaced: c != nil}
		}
		p.contacts[server.ID] = c
		status := autopilot.NodeAlive
		if time.Since(c.at) > p.s.cfg.Autopilot.DeadAfter {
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

// hasAnswered reports whether the server that has an ID now has answered a poll.
func (p *pilot) hasAnswered(id raft.ServerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.contacts[id]
	return c != nil && c.answered && c.incarnation == p.s.Incarnations()[string(id)]
}

// RemoveFailedServer removes a dead server in the background, as autopilot requires.
func (p *pilot) RemoveFailedServer(server *autopilot.Server) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.contacts[server.ID]
	if c == nil || time.Since(c.at) <= p.s.cfg.Autopilot.DeadAfter {
		return // since autopilot has looked, it has left, answered or been replaced
	}
	p.removals.Go(func() {
		ctx, cancel := p.s.bound(p.ctx)
		defer cancel()
		p.s.logger.Warn("removing a server that has been unreachable for too long", "id", server.ID, "address", server.Address)
		err := p.s.survives(ctx, string(server.ID))
		if err == nil {
			err = p.s.removeIncarnation(ctx, string(server.ID), c.incarnation)
		}
		if err != nil {
			p.s.logger.Warn("cannot remove the dead server", "id", server.ID, "error", err)
		}
	})
}
