package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// Raft keeps logs equal, not states: a recovery, an interrupted restore or a bug can leave a server with a
// different state at the same index. So every server compares digests with the others. One that is outvoted
// stops serving, and the leader makes all servers install its state.

const (
	// compareTimeout bounds one comparison.
	compareTimeout = 3 * time.Second
	// repairPause is the least time between two repairs, each of which pauses writes and raises the epoch.
	repairPause = time.Minute
)

// ballot is one server's digest at the compared index.
type ballot struct {
	id            string
	voter, leader bool
	digest        state.Digest
}

// verdict is the result of a comparison for one server. If it is neither outvoted nor confirmed, too few
// servers responded to tell.
type verdict struct {
	// outvoted: another state has more voters, or as many and the leader.
	outvoted bool
	// confirmed: it is not outvoted, and the leader or a majority has its state.
	confirmed bool
	// decisive: no ballot that is missing could outvote it.
	decisive bool
	// differing are the servers with another state.
	differing []string
	// epoch is the compared state's, and highestEpoch the highest of all ballots.
	epoch, highestEpoch uint64
}

// tally evaluates the ballots of other servers for the server that cast own, in a cluster of so many voters.
func tally(own ballot, others []ballot, voters int) verdict {
	v := verdict{epoch: own.digest.Epoch}
	weights := map[state.Digest]int{} // 2 for each voter, and 1 for the leader to break a tie
	var cast, agreeing int
	var withLeader bool
	for _, b := range append([]ballot{own}, others...) {
		if b.digest.Encoding != own.digest.Encoding && b.digest.Epoch == own.digest.Epoch {
			continue // another version: only the epoch can be compared
		}
		v.highestEpoch = max(v.highestEpoch, b.digest.Epoch)
		same := b.digest == own.digest
		if !same {
			v.differing = append(v.differing, b.id)
		}
		if b.leader {
			weights[b.digest]++
			withLeader = same
		}
		if b.voter {
			weights[b.digest] += 2
			cast++
			if same {
				agreeing++
			}
		}
	}
	for _, w := range weights {
		v.outvoted = v.outvoted || w > weights[own.digest]
	}
	majority := agreeing > voters/2
	v.confirmed = !v.outvoted && (withLeader || majority)
	v.decisive = v.confirmed && (majority || cast == voters)
	return v
}

// compare compares this server's state with the others' at the same index, and sets or clears Diverged.
func (s *Store) compare(ctx context.Context) verdict {
	servers := s.servers()
	if len(servers) < 2 {
		s.diverged.Store(nil)
		return verdict{}
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	st := s.State()
	leader, _, _ := s.Leader()
	own, asked := ballot{id: s.id}, 0
	responses := make(chan *ballot, len(servers))
	for _, server := range servers {
		b := ballot{id: string(server.ID), voter: server.Suffrage == raft.Voter, leader: string(server.ID) == leader}
		if b.id == s.id {
			own = b
			continue
		}
		asked++
		wg.Go(func() {
			var err error
			if b.digest, err = s.digestOf(ctx, b.id, st.Index()); err != nil {
				responses <- nil // it is unreachable, lags, or is of a version without digests
				return
			}
			responses <- &b
		})
	}
	own.digest = s.digests.Of(st)
	var others []ballot
	for range asked {
		if b := <-responses; b != nil {
			others = append(others, *b)
			if b.leader && b.digest == own.digest {
				break // the leader compares with the rest
			}
		}
	}
	v := tally(own, others, s.voters())
	s.record(v, st)
	return v
}

func (s *Store) digestOf(ctx context.Context, id string, index uint64) (state.Digest, error) {
	client, err := s.clientOf(ctx, id)
	if err != nil {
		return state.Digest{}, err
	}
	m, err := client.Digest(ctx, &musterv1.PeerServiceDigestRequest{Index: index})
	return state.Digest{Epoch: m.GetEpoch(), Encoding: m.GetEncoding(), Sum: m.GetSum()}, err
}

// record applies the verdict on a state.
func (s *Store) record(v verdict, st *state.State) {
	if len(v.differing) > 0 {
		s.mismatches.Add(1)
	}
	switch {
	case v.outvoted:
		err := fmt.Errorf("%w: at log index %d, its state (epoch %d) differs from that of the servers %q, so it does not serve until the leader has replaced it; see %s",
			ErrNotReady, st.Index(), st.Epoch(), v.differing, manual.URL("docs/on-call/recovery.md#a-servers-state-differs"))
		if s.diverged.Swap(&err) == nil {
			s.logger.Error("this server's state differs from the cluster's; it stops serving until the leader has replaced it",
				"index", st.Index(), "epoch", st.Epoch(), "differs_from", v.differing)
		}
	case v.confirmed && s.diverged.Swap(nil) != nil:
		s.logger.Info("this server's state matches the cluster's again", "index", st.Index(), "epoch", st.Epoch())
	}
}

// Diverged returns an error while this server's state differs from the cluster's. It must not be served.
func (s *Store) Diverged() error {
	if err := s.diverged.Load(); err != nil {
		return *err
	}
	return nil
}

// keepEqual compares states and, on the leader, repairs them, until ctx ends. startEpoch is the epoch of
// the snapshot that this server started from.
func (s *Store) keepEqual(ctx context.Context, startEpoch uint64) {
	var nextRepair time.Time
	for pause := s.cfg.Autopilot.interval; sleep.For(ctx, pause); {
		v := s.compare(ctx)
		pause = 5 * s.cfg.Autopilot.interval
		if len(v.differing) > 0 {
			pause = s.cfg.Autopilot.interval
		}
		var err error
		switch {
		case len(v.differing) > 0 && v.decisive && s.leads() && time.Now().After(nextRepair):
			s.logger.Error("servers have a state that differs from the cluster's; replacing it with the leader's", "servers", v.differing)
			wait := repairPause
			if err = s.repair(ctx, v); err != nil {
				wait = 10 * s.cfg.Autopilot.interval
			}
			nextRepair = time.Now().Add(wait)
		case s.State().Epoch() < startEpoch:
			// A recovery has replaced this server's state by one of a lower epoch. Data planes may have seen the
			// higher one, and would reject the cluster's versions.
			err = s.raiseEpoch(ctx, startEpoch)
		}
		if err != nil && ctx.Err() == nil {
			s.logger.Warn("cannot bring the servers to one state and epoch", "error", err)
		}
	}
}

// repair makes every server install the leader's state. The epoch rises, so that data planes replace what a
// differing server gave them under the same or a higher version.
func (s *Store) repair(ctx context.Context, v verdict) error {
	ctx, cancel := s.bound(ctx)
	defer cancel()
	_, err := s.replaceState(ctx, func(current *state.State) (*state.State, error) {
		if current.Epoch() != v.epoch {
			return nil, errors.New("the epoch has changed since the comparison")
		}
		return current.WithEpoch(v.highestEpoch + 1), nil
	})
	return err
}

func (s *Store) raiseEpoch(ctx context.Context, atLeast uint64) error {
	result, err := s.Apply(ctx, &musterv1.Command{
		Author: "muster", Command: &musterv1.Command_RaiseEpoch{RaiseEpoch: &musterv1.RaiseEpochCommand{AtLeast: atLeast}},
	})
	return errors.Join(err, result.Err)
}
