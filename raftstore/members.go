package raftstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

var (
	// ErrNotMember says that a server is not part of the cluster.
	ErrNotMember = errors.New("not a member of the cluster")
	// ErrRefused is wrapped when a change would harm the cluster. Nothing was done.
	ErrRefused = errors.New("refused")
)

// Status is the state of one server.
type Status struct {
	ID      string
	Address string
	// Role is `leader`, `follower`, `candidate`, or `shutdown`.
	Role                  string
	Term                  uint64
	LastIndex, LastTerm   uint64
	CommitIndex           uint64
	AppliedIndex          uint64
	SnapshotIndex         uint64
	LastContact           time.Duration // since the leader's last message; negative before the first
	Leader, LeaderAddress string
	Epoch                 uint64
	Ready                 bool
	DiskFull              bool
	Voters, NonVoters     int
	LogBytes, FreeBytes   uint64
	// Joining holds the answers to this server's requests to join; empty while it makes none.
	Joining string
	// NotReady is the reason if Ready is false. Behind and Diverged are two of the reasons.
	NotReady         string
	Behind, Diverged bool
	// Mismatches counts the comparisons in which another server's state differed from this one's.
	Mismatches uint64
	// SkippedEntries has the indexes of the first log entries since the start with a command that no server can apply.
	SkippedEntries []uint64

	// These are as in musterv1.PeerServiceStatusResponse.
	instance, unreachableLeader string
}

// Peer is a server of the cluster as another sees it.
type Peer struct {
	ID      string
	Address string
	// Leader and Voter are as the asked server knows them.
	Leader, Voter bool
	// Self is set on the server that was asked.
	Self bool
	// Reachable reports whether the server just answered; the fields after it are
	// set only then.
	Reachable    bool
	Role         string
	LastIndex    uint64
	AppliedIndex uint64
	LastContact  time.Duration
	Ready        bool
	// These are as in Status.
	NotReady                   string
	Behind, Diverged, DiskFull bool
	FreeBytes                  uint64
}

// Status returns the state of this server.
func (s *Store) Status() (Status, error) {
	if err := s.up(); err != nil {
		return Status{}, err
	}
	stats := s.raft.Stats()
	number := func(key string) uint64 { n, _ := strconv.ParseUint(stats[key], 10, 64); return n }
	st := Status{
		ID: s.id, Address: string(s.trans.LocalAddr()), Role: roleName(s.raft.State()),
		Term: number("term"), LastIndex: number("last_log_index"), LastTerm: number("last_log_term"),
		CommitIndex: number("commit_index"), AppliedIndex: s.State().Index(), SnapshotIndex: number("last_snapshot_index"),
		LastContact: s.lastContact(), Epoch: s.State().Epoch(), DiskFull: s.space.check() != nil,
		Behind: s.Behind(), Diverged: s.Diverged() != nil, Mismatches: s.mismatches.Load(), SkippedEntries: s.fsm.poisonedEntries(),
		instance: loadString(&s.copies.instance), unreachableLeader: loadString(&s.reach.unreachable),
	}
	if err := s.Ready(); err != nil {
		st.NotReady = err.Error()
	} else if err := s.cfg.Serves(); err != nil {
		st.NotReady = err.Error()
	}
	st.Ready = st.NotReady == ""
	st.Leader, st.LeaderAddress, _ = s.Leader()
	st.Joining = loadString(&s.joining)
	for _, server := range s.servers() {
		if server.Suffrage == raft.Voter {
			st.Voters++
		} else {
			st.NonVoters++
		}
	}
	st.LogBytes = s.log.size()
	st.FreeBytes, _ = s.space.free(s.cfg.DataDir)
	return st, nil
}

// loadString returns the empty string for nil.
func loadString(p *atomic.Pointer[string]) string {
	if s := p.Load(); s != nil {
		return *s
	}
	return ""
}

func roleName(r raft.RaftState) string {
	switch r {
	case raft.Leader:
		return "leader"
	case raft.Candidate:
		return "candidate"
	case raft.Shutdown:
		return "shutdown"
	}
	return "follower"
}

func (s *Store) lastContact() time.Duration {
	if s.raft.State() == raft.Leader {
		return 0
	}
	last := s.raft.LastContact()
	if last.IsZero() {
		return -1
	}
	return time.Since(last)
}

// Peers lists the servers in this server's configuration and asks each for its state, for two
// seconds at most.
func (s *Store) Peers(ctx context.Context) ([]Peer, error) {
	if err := s.waitStarted(ctx); err != nil {
		return nil, err
	}
	peers := s.configuredPeers()
	var wg sync.WaitGroup
	for i := range peers {
		wg.Go(func() { s.askPeer(ctx, &peers[i]) })
	}
	wg.Wait()
	return peers, nil
}

// configuredPeers returns what this server knows about the members without asking them.
func (s *Store) configuredPeers() []Peer {
	leader, _, _ := s.Leader()
	servers := s.servers()
	peers := make([]Peer, len(servers))
	for i, server := range servers {
		peers[i] = Peer{
			ID: string(server.ID), Address: string(server.Address), Self: string(server.ID) == s.id,
			Leader: string(server.ID) == leader, Voter: server.Suffrage == raft.Voter,
		}
	}
	return peers
}

func (s *Store) askPeer(ctx context.Context, p *Peer) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	st, err := s.statusOf(ctx, p.ID)
	if err != nil {
		return
	}
	p.Reachable = true
	p.setState(st)
}

func (p *Peer) setState(st Status) {
	p.Role, p.LastIndex, p.AppliedIndex, p.LastContact, p.Ready = st.Role, st.LastIndex, st.AppliedIndex, st.LastContact, st.Ready
	p.NotReady, p.Behind, p.Diverged, p.DiskFull, p.FreeBytes = st.NotReady, st.Behind, st.Diverged, st.DiskFull, st.FreeBytes
}

func (s *Store) statusOf(ctx context.Context, id string) (Status, error) {
	if id == s.id {
		return s.Status()
	}
	client, err := s.clientOf(ctx, id)
	if err != nil {
		return Status{}, err
	}
	m, err := client.Status(ctx, &musterv1.PeerServiceStatusRequest{})
	if err != nil {
		return Status{}, err
	}
	if m.GetId() != id {
		return Status{}, fmt.Errorf("the server at the address of %q is %q", id, m.GetId())
	}
	return statusFromProto(m), nil
}

func statusFromProto(m *musterv1.PeerServiceStatusResponse) Status {
	st := Status{
		ID: m.GetId(), Address: m.GetAddress(), Role: m.GetRole(), Term: m.GetTerm(), LastIndex: m.GetLastIndex(), LastTerm: m.GetLastTerm(),
		CommitIndex: m.GetCommitIndex(), AppliedIndex: m.GetAppliedIndex(), LastContact: -1, Ready: m.GetReady(), Epoch: m.GetEpoch(),
		NotReady: m.GetNotReadyReason(), Behind: m.GetBehind(), Diverged: m.GetDiverged(), DiskFull: m.GetDiskFull(), FreeBytes: m.GetFreeBytes(),
		instance: m.GetInstance(), unreachableLeader: m.GetUnreachableLeader(),
	}
	if m.LastContact != nil {
		st.LastContact = m.GetLastContact().AsDuration()
	}
	return st
}

// memberError maps raft's errors of a change of the members.
func memberError(verb, id string, err error) error {
	if errors.Is(err, raft.ErrNotLeader) {
		return &NotLeaderError{}
	}
	if errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		return errHandingOver
	}
	return fmt.Errorf("%s server %q: %w", verb, id, err)
}

// Remove removes a server from the cluster by its id. Unless force is set, it is refused when
// fewer than a majority of the remaining voters answer. A leader transfers leadership first.
func (s *Store) Remove(ctx context.Context, id string, force bool) error {
	return s.askLeader(ctx, func(ctx context.Context) error {
		if id == s.id && s.voters() > 1 {
			return s.stepAside(ctx)
		}
		return s.removeAsLeader(ctx, id, force)
	}, func(ctx context.Context, client musterv1.PeerServiceClient) (*musterv1.StoreError, error) {
		answer, err := client.Remove(ctx, &musterv1.PeerServiceRemoveRequest{Id: id, Force: force})
		return answer.GetError(), err
	})
}

func (s *Store) removeAsLeader(ctx context.Context, id string, force bool) error {
	if s.raft.State() != raft.Leader {
		return &NotLeaderError{}
	}
	incarnation, member := s.Incarnations()[id]
	if !member {
		return fmt.Errorf("server %q: %w", id, ErrNotMember)
	}
	if id == s.id {
		return s.stepAside(ctx)
	}
	if !force {
		if err := s.survives(ctx, id); err != nil {
			return err
		}
	}
	return s.removeIncarnation(ctx, id, incarnation)
}

// removeIncarnation removes a server unless another has taken its ID since the removal began.
func (s *Store) removeIncarnation(ctx context.Context, id string, incarnation uint64) error {
	turn, err := s.awaitMemberTurn(ctx)
	if err != nil {
		return memberError("remove", id, err)
	}
	defer turn.end()
	if s.Incarnations()[id] != incarnation {
		return fmt.Errorf("server %q: %w", id, ErrNotMember)
	}
	if err := turn.await(ctx, s.raft.RemoveServer(raft.ServerID(id), 0, s.cfg.ApplyTimeout)); err != nil {
		return memberError("remove", id, err)
	}
	s.logger.Info("a server was removed from the cluster", "id", id)
	return nil
}

// survives returns an error unless a majority of the voters that remain without a server
// answers.
func (s *Store) survives(ctx context.Context, without string) error {
	peers, err := s.Peers(ctx)
	if err != nil {
		return err
	}
	var voters, alive int
	for _, p := range peers {
		if !p.Voter || p.ID == without {
			continue
		}
		voters++
		if p.Reachable {
			alive++
		}
	}
	if alive <= voters/2 {
		return fmt.Errorf("%w: without server %q only %d of %d voters would be reachable", ErrRefused, without, alive, voters)
	}
	return nil
}

// TransferLeader transfers leadership to a server by its id or, when id is empty, to the most
// up-to-date one.
func (s *Store) TransferLeader(ctx context.Context, id string) error {
	return s.askLeader(ctx, func(ctx context.Context) error { return s.transferAsLeader(ctx, id) },
		func(ctx context.Context, client musterv1.PeerServiceClient) (*musterv1.StoreError, error) {
			answer, err := client.TransferLeader(ctx, &musterv1.PeerServiceTransferLeaderRequest{Id: id})
			return answer.GetError(), err
		})
}

func (s *Store) transferAsLeader(ctx context.Context, id string) error {
	if s.raft.State() != raft.Leader {
		return &NotLeaderError{}
	}
	if id == s.id {
		return nil
	}
	if id == "" && s.voters() < 2 {
		return fmt.Errorf("%w: there is no other voter", ErrRefused)
	}
	return s.transfer(ctx, id)
}

// askLeader calls here if this server leads, else there with a client of the leader. It
// tries again while there is no leader, until ctx ends.
func (s *Store) askLeader(ctx context.Context, here func(context.Context) error, there func(context.Context, musterv1.PeerServiceClient) (*musterv1.StoreError, error)) error {
	ctx, cancel := s.bound(ctx)
	defer cancel()
	if err := s.waitStarted(ctx); err != nil {
		return err
	}
	for attempt := 0; ; attempt++ {
		err := s.askLeaderOnce(ctx, here, there)
		if !errors.Is(err, ErrNotLeader) && !errors.Is(err, ErrNoLeader) && !errors.Is(err, errHandingOver) {
			return err
		}
		if stopErr := s.pauseForLeader(ctx, attempt); stopErr != nil {
			return noLeader(stopErr)
		}
	}
}

func (s *Store) askLeaderOnce(ctx context.Context, here func(context.Context) error, there func(context.Context, musterv1.PeerServiceClient) (*musterv1.StoreError, error)) error {
	if s.raft.State() == raft.Leader {
		return here(ctx)
	}
	_, leader, self := s.Leader()
	if leader == "" || self || s.wire == nil {
		return ErrNoLeader
	}
	client, err := s.wire.clients.at(leader)
	if err != nil {
		return err
	}
	refusal, err := there(ctx, client)
	if errors.Is(err, ErrUnknown) {
		return err
	}
	if err != nil {
		return callError(err)
	}
	return storeErrorFromProto(refusal)
}

// Member reports whether a server is in the cluster, as this one knows it.
func (s *Store) Member(id string) bool {
	return slices.ContainsFunc(s.servers(), func(server raft.Server) bool { return string(server.ID) == id })
}

// Members returns the ids of the servers in this server's configuration, without contacting them.
// It is empty until the store has started.
func (s *Store) Members() []string {
	if s.up() != nil {
		return nil
	}
	var ids []string
	for _, server := range s.servers() {
		ids = append(ids, string(server.ID))
	}
	return ids
}
