package raftstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Two processes with one server ID would both vote, and each would forget what the other has acknowledged. The
// process that responds at the member's address is the server. The other one gets neither heartbeats nor
// calls, so a server that gets them need not check.

// copyCheck is what a server knows about being a copy.
type copyCheck struct {
	// instance tells this process from others with its ID. Each check has a new one, because a cloned machine
	// may have kept its memory.
	instance atomic.Pointer[string]
	// cleared is set once this process has had a leader, or another server has found no duplicate. Until then it
	// starts no election: raft lets any process with the leader's address pass the pre-vote.
	cleared atomic.Bool
}

// ErrCopy is wrapped by the error of Run when another process runs as this server.
var ErrCopy = errors.New("this data directory is a copy")

func copyError(id, address string) error {
	return fmt.Errorf("server %q already runs at %s, so %w: delete it; to move the server, stop it before you copy its data; "+
		"see %s", id, address, ErrCopy, manual.URL("docs/operate/servers.md#identity"))
}

// watchCopies calls findCopy while this server has no leader, or leads servers that do not call it, until ctx ends.
func (s *Store) watchCopies(ctx context.Context) {
	for sleep.For(ctx, askEach) {
		if s.Leaderless() > 0 || (s.leads() && len(s.servers()) > 1 && time.Since(*s.reach.lastCall.Load()) > askAfter) {
			s.findCopy(ctx)
		}
	}
}

// findCopy ends Run if another process responds at this server's address. It asks that address, and also the other
// servers, for which a name may lead elsewhere, and notes the leader that they follow. Calls must not overlap.
func (s *Store) findCopy(ctx context.Context) {
	instance := rand.Text()
	s.copies.instance.Store(&instance)
	ctx, cancel := context.WithTimeout(ctx, 2*statusTimeout) // the other servers make a call of their own
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, server := range s.servers() {
		wg.Go(func() {
			client, err := s.wire.clients.at(string(server.Address))
			if err != nil {
				return
			}
			m, err := client.Status(ctx, &musterv1.PeerServiceStatusRequest{CallerId: s.id, CallerInstance: instance})
			switch {
			case err != nil:
			case m.GetId() == s.id && m.GetInstance() != instance:
				s.fail(copyError(s.id, string(server.Address)))
			case m.GetDuplicateAddress() != "":
				s.fail(copyError(s.id, m.GetDuplicateAddress()))
			case m.GetId() != s.id:
				s.copies.cleared.Store(true)
				if leader := m.GetLeader(); leader != "" && !s.Member(leader) {
					s.newLeader.Store(&leader)
				}
			}
		})
	}
}

// processOf returns the status of the process that responds as a member at that member's address.
func (s *Store) processOf(ctx context.Context, id string) (st Status, runs bool) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	st, err := s.statusOf(ctx, id)
	return st, err == nil
}
