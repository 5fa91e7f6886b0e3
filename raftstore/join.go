package raftstore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Join adds this server to the cluster of any of the addresses, as a non-voter; the leader
// promotes it once it has kept up for a while. A server that is a member already updates its
// address. Join waits for a server that answers until ctx ends.
func (s *Store) Join(ctx context.Context, addresses []string) error {
	return s.join(ctx, addresses, false)
}

// join is Join, except that a founder makes a new cluster once all addresses have answered
// that they are in none. So Bootstrap can stay in the configuration: a server whose disk is
// empty one day does not make a second cluster. Of several founders the one with the
// lowest id makes the cluster.
func (s *Store) join(ctx context.Context, addresses []string, founder bool) error {
	if err := s.waitStarted(ctx); err != nil {
		return err
	}
	if s.wire == nil {
		return fmt.Errorf("%w: a server without raft_addr cannot join", ErrRefused)
	}
	fresh := s.raft.LastIndex() == 0 && len(s.servers()) == 0
	if !fresh && s.addressOf(s.id) == "" {
		return fmt.Errorf("%w: this server's data belongs to a cluster that it is no longer a member of; move the data directory away first", ErrRefused)
	}
	request := &musterv1.PeerServiceJoinRequest{Id: s.id, Address: string(s.trans.LocalAddr()), Fresh: fresh}
	defer s.joining.Store(nil)
	started, logged := time.Now(), ""
	for attempt := 0; ; attempt++ {
		var without, waits []string
		asked := slices.Clone(addresses)
		if founder { // also servers that ask this one: only their lists may hold its address
			asked = append(asked, s.applicants.notIn(asked)...)
		}
		for _, addr := range asked {
			answer, err := s.joinAt(ctx, addr, request)
			switch {
			case err == nil:
				if fresh { // another cluster may be waiting for a server with this ID and address
					s.storeClusterID(answer.GetClusterId())
				}
				s.admitted.Store(true)
				return nil
			case errors.Is(err, ErrNotMember):
				return fmt.Errorf("%w: %w", ErrRefused, err)
			case errors.Is(err, ErrRefused):
				return err
			case !answer.GetNoCluster():
				waits = append(waits, fmt.Sprintf("%s: %v", addr, err))
			case founder && answer.GetFounder() != "" && answer.GetFounder() < s.id:
				waits = append(waits, fmt.Sprintf("%s: server %q will bootstrap the cluster", addr, answer.GetFounder()))
			default:
				without = append(without, addr+": not in a cluster")
			}
		}
		if founder && len(waits) == 0 {
			made, err := s.found(asked)
			if made {
				s.electSole()
			}
			if made || err != nil {
				return err
			}
			continue // another server has asked in the meantime
		}
		why := strings.Join(append(waits, without...), "; ")
		s.joining.Store(&why)
		if why != logged && time.Since(started) > joinQuiet {
			logged = why
			message := "this server is not in a cluster yet, retrying"
			if !fresh {
				message = "cannot update this server's address in the cluster yet, retrying"
			}
			s.logger.Warn(message, "bootstrap", founder, "answers", why)
		}
		if err := s.pause(ctx, attempt+4); err != nil {
			return fmt.Errorf("join: %w: %s", err, why)
		}
	}
}

// joinQuiet is how long a server tries to join before it logs it: the servers of a new cluster
// start one after another.
const joinQuiet = 3 * time.Second

// found makes this server the first of a new cluster, unless a server that was not asked has
// appeared, which may be about to do the same.
func (s *Store) found(asked []string) (made bool, err error) {
	s.applicants.mu.Lock()
	defer s.applicants.mu.Unlock()
	if len(s.applicants.others(asked)) > 0 {
		return false, nil
	}
	if err := s.raft.BootstrapCluster(s.alone()).Error(); err != nil {
		return false, fmt.Errorf("bootstrap: %w", err)
	}
	s.admitted.Store(true)
	s.logger.Info("bootstrapped a new cluster", "address", s.trans.LocalAddr())
	return true, nil
}

// applicants are the addresses of servers that have asked to join this one while it was in no
// cluster itself.
type applicants struct {
	mu    sync.Mutex
	heard map[string]time.Time
}

const (
	// applicantAge is how long an applicant counts after its last request; there are many
	// a second.
	applicantAge  = 5 * time.Second
	maxApplicants = 100
)

// answerApplicant answers a request to join that this server is in no cluster; ok is false
// if it is in one by now.
func (s *Store) answerApplicant(addr string) (answer *musterv1.PeerServiceJoinResponse, ok bool) {
	s.applicants.mu.Lock()
	defer s.applicants.mu.Unlock()
	if s.admitted.Load() {
		return nil, false
	}
	if _, known := s.applicants.heard[addr]; known || len(s.applicants.heard) < maxApplicants {
		s.applicants.heard[addr] = time.Now()
	}
	answer = &musterv1.PeerServiceJoinResponse{Error: storeErrorToProto(ErrNoLeader), NoCluster: true}
	if s.cfg.Bootstrap {
		answer.Founder = s.id
	}
	return answer, true
}

// notIn returns the applicants that are not among some addresses.
func (x *applicants) notIn(asked []string) []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.others(asked)
}

// others is notIn with the lock held.
func (x *applicants) others(asked []string) (out []string) {
	for addr, at := range x.heard {
		switch {
		case time.Since(at) > applicantAge:
			delete(x.heard, addr)
		case !slices.Contains(asked, addr):
			out = append(out, addr)
		}
	}
	slices.Sort(out)
	return out
}

// alone returns the configuration of a cluster of this server only.
func (s *Store) alone() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(s.id), Address: s.trans.LocalAddr(),
	}}}
}

// peersToAsk returns the addresses in Join except this server's own.
func (s *Store) peersToAsk() []string {
	return slices.DeleteFunc(slices.Clone(s.cfg.Join), func(addr string) bool { return addr == string(s.trans.LocalAddr()) })
}

// announce joins the configured cluster, or makes it, if this server is in none; else it
// reports a changed address to the cluster.
func (s *Store) announce(ctx context.Context) {
	addresses := s.peersToAsk()
	for _, server := range s.servers() {
		if string(server.ID) != s.id {
			addresses = append(addresses, string(server.Address))
		}
	}
	known := s.addressOf(s.id)
	if len(addresses) == 0 || known == string(s.trans.LocalAddr()) || (known == "" && len(s.cfg.Join) == 0) {
		return
	}
	founder, logged := s.cfg.Bootstrap && !s.admitted.Load(), ""
	for {
		err := s.join(ctx, addresses, founder)
		if err == nil || ctx.Err() != nil {
			return
		}
		why := err.Error()
		s.joining.Store(&why)
		if why != logged {
			logged = why
			s.logger.Error("cannot join the cluster", "error", err)
		}
		// An operator may remove the reason for a refusal.
		if !errors.Is(err, ErrRefused) || !sleep.For(ctx, refusedPause) {
			return
		}
	}
}

// refusedPause is the wait before a refused server tries again.
const refusedPause = 2 * time.Second

// joinAt sends a request to join to the server at an address. The answer may be set together
// with an error and then says more.
func (s *Store) joinAt(ctx context.Context, addr string, request *musterv1.PeerServiceJoinRequest) (*musterv1.PeerServiceJoinResponse, error) {
	client, err := s.wire.clients.at(addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := s.bound(ctx) // a server that hangs must not block the others
	defer cancel()
	answer, err := client.Join(ctx, request)
	if err != nil {
		return nil, callError(err)
	}
	return answer, storeErrorFromProto(answer.GetError())
}

// admitServer adds a server, here or on the leader.
func (s *Store) admitServer(ctx context.Context, req *musterv1.PeerServiceJoinRequest) error {
	if s.raft.State() == raft.Leader {
		return s.addAsLeader(ctx, req)
	}
	_, leader, self := s.Leader()
	if leader == "" || self || req.GetForwarded() {
		return &NotLeaderError{}
	}
	_, err := s.joinAt(ctx, leader, &musterv1.PeerServiceJoinRequest{Id: req.GetId(), Address: req.GetAddress(), Fresh: req.GetFresh(), Forwarded: true})
	return err
}

func (s *Store) addAsLeader(ctx context.Context, req *musterv1.PeerServiceJoinRequest) error {
	id, addr := raft.ServerID(req.GetId()), raft.ServerAddress(req.GetAddress())
	if _, _, err := net.SplitHostPort(string(addr)); err != nil || id == "" {
		return fmt.Errorf("%w: %q at %q is not a server", ErrRefused, id, addr)
	}
	turn, err := s.awaitMemberTurn(ctx)
	if err != nil {
		return memberError("add", string(id), err)
	}
	defer turn.end()
	suffrage, member := raft.Nonvoter, false
	for _, server := range s.servers() {
		member = member || server.ID == id
		switch {
		case server.ID == id && server.Suffrage == raft.Voter && req.GetFresh():
			return fmt.Errorf("%w: server %q is a voter but has lost its data; remove it first", ErrRefused, id)
		case server.ID == id && server.Address == addr:
			return nil
		case server.ID == id:
			// The old address may be another name of the new one, and the process then reports the new one.
			if other, runs := s.processOf(ctx, string(id)); runs && other.Address != string(addr) {
				return fmt.Errorf("%w: %w", ErrRefused, copyError(string(id), string(server.Address)))
			}
			suffrage = server.Suffrage
		case server.Address == addr:
			return fmt.Errorf("%w: %s is the address of server %q; remove it first", ErrRefused, addr, server.ID)
		}
	}
	if !member && !req.GetFresh() {
		// Raft does not always tell a server of its removal: it may still believe that
		// it is a member.
		return fmt.Errorf("server %q has existing cluster data and is %w; move its data directory away first", id, ErrNotMember)
	}
	var future raft.Future
	if suffrage == raft.Voter {
		future = s.raft.AddVoter(id, addr, 0, s.cfg.ApplyTimeout)
	} else {
		future = s.raft.AddNonvoter(id, addr, 0, s.cfg.ApplyTimeout)
	}
	if err := turn.await(ctx, future); err != nil {
		return memberError("add", string(id), err)
	}
	s.logger.Info("a server joined the cluster", "id", id, "address", addr)
	return nil
}
