package raftstore

import (
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// retryingTransport repeats failed appends below raft, which doubles its pause after each
// failure, up to 10 s, and keeps to it when heartbeats get through again. Without this a
// server that was away for half a minute would take part in no commit for seconds after
// its return; if the majority needs it, no write would succeed.
type retryingTransport struct {
	*raft.NetworkTransport
	s *Store
}

var (
	_ raft.Transport   = retryingTransport{}
	_ raft.WithPreVote = retryingTransport{}
	_ raft.WithClose   = retryingTransport{}
)

// appendPause is the wait before the same entries are sent again.
const appendPause = 100 * time.Millisecond

// AppendEntries sends entries until the server answers, or until this server is no longer
// to replicate to it. Sending the same entries twice is harmless. Heartbeats are not
// repeated after a pause: raft counts their failures.
func (t retryingTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (err error) {
	if args.PrevLogEntry == 0 && args.PrevLogTerm == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0 {
		return t.heartbeat(id, target, args, resp)
	}
	args.Entries = firstBytes(args.Entries)
	end := t.s.wire.followers.begin(target, args)
	defer func() { end(err == nil && resp.Success) }()
	for {
		*resp = raft.AppendEntriesResponse{}
		if err = t.appendOnce(id, target, args, resp); err == nil || !t.s.replicates(id, target, args.Term) {
			return err
		}
		time.Sleep(appendPause)
		if !t.s.replicates(id, target, args.Term) {
			return err
		}
	}
}

// heartbeatCopies bounds how often one heartbeat is sent.
const heartbeatCopies = 3

// heartbeat sends a heartbeat, and again on another connection after each quarter of the lease without a response.
// Raft sends the next one only after a response, and between distant servers TCP takes longer than the lease to
// recover from two lost packets. The first response counts.
func (t retryingTransport) heartbeat(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	defer t.takeTurn(target)()
	type result struct {
		resp raft.AppendEntriesResponse
		err  error
	}
	results, request := make(chan result, heartbeatCopies), *args
	send := func() {
		var r result
		sent := time.Now()
		if r.err = skipClosed(t.NetworkTransport.AppendEntries, id, target, &request, &r.resp); r.err == nil && r.resp.Success {
			t.s.wire.followers.confirm(target, sent)
		}
		results <- r
	}
	again := time.NewTicker(t.s.cfg.LeaderLease / 4)
	defer again.Stop()
	t.s.sending.Go(send)
	for sent, failed := 1, 0; ; {
		select {
		case <-again.C:
			if sent < heartbeatCopies {
				sent++
				t.s.sending.Go(send)
			}
		case r := <-results:
			if failed++; r.err == nil || failed == sent {
				*resp = r.resp
				return r.err
			}
		}
	}
}

// maxPool is how many idle connections the transport keeps for each server.
const maxPool = 4

// dialError is the failure to open a connection, as opposed to that of a pooled one.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

// skipClosed makes a call, skipping pooled and spare connections that are closed. All of them close at once when
// a server restarts, a certificate expires or a CA is retired. Finding one per call would outlast the
// leader's lease, and would lose requests for votes, which raft sends only once.
func skipClosed[Args, Resp any](call func(raft.ServerID, raft.ServerAddress, Args, Resp) error, id raft.ServerID, target raft.ServerAddress, args Args, resp Resp) error {
	began := time.Now()
	for closed := 0; ; closed++ {
		err := call(id, target, args, resp)
		if _, unreachable := errors.AsType[dialError](err); err == nil || unreachable || closed > maxPool || time.Since(began) > time.Second {
			return err
		}
	}
}

// installed is the index of a snapshot that a follower has accepted from the leader of a term.
type installed struct{ term, index uint64 }

// InstallSnapshot sends a snapshot, and records its acceptance for appendOnce.
func (t retryingTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.NetworkTransport.InstallSnapshot(id, target, args, resp, data)
	if err == nil && resp.Success {
		t.s.wire.installed.Store(id, installed{args.Term, args.LastLogIndex})
	}
	return err
}

// appendOnce sends entries. A follower whose log reaches beyond its snapshot, because a response was lost or
// it has entries of an earlier leader, looks for the snapshot's last entry in its log and rejects those that
// follow it. Raft would send the same snapshot forever. The snapshot proves that the follower has everything
// before these entries, so they are sent again without that check.
func (t retryingTransport) appendOnce(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := skipClosed(t.NetworkTransport.AppendEntries, id, target, args, resp)
	if err != nil || resp.Success || resp.Term != args.Term || resp.LastLog < args.PrevLogEntry || len(args.Entries) == 0 {
		return err
	}
	if last, _ := t.s.wire.installed.Load(id); last != (installed{args.Term, args.PrevLogEntry}) {
		return nil
	}
	unchecked := *args
	unchecked.PrevLogEntry, unchecked.PrevLogTerm = 0, 0
	unchecked.LeaderCommitIndex = min(args.LeaderCommitIndex, args.Entries[len(args.Entries)-1].Index)
	*resp = raft.AppendEntriesResponse{}
	return t.NetworkTransport.AppendEntries(id, target, &unchecked, resp)
}

// SetHeartbeatHandler sets raft's handler of heartbeats. Connections call it from their own
// goroutines, for which Run waits, as raft does not.
func (t retryingTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		t.s.heartbeats.RLock()
		defer t.s.heartbeats.RUnlock()
		handle(rpc)
	})
}

// RequestPreVote asks a server whether it would vote for this one. A server whose disk is
// full does not ask: it would win, fail to store the first entry of its term, and step
// down, over and over, and keep others from leading. Nor does a server that may be a copy.
func (t retryingTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if t.s.log.spent.Load() || !t.s.copies.cleared.Load() {
		*resp = raft.RequestPreVoteResponse{RPCHeader: args.RPCHeader, Term: args.Term}
		return nil
	}
	return skipClosed(t.NetworkTransport.RequestPreVote, id, target, args, resp)
}

// RequestVote asks a server for its vote.
func (t retryingTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return skipClosed(t.NetworkTransport.RequestVote, id, target, args, resp)
}

// TimeoutNow makes a server start an election.
func (t retryingTransport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	defer t.takeTurn(target)()
	return skipClosed(t.NetworkTransport.TimeoutNow, id, target, args, resp)
}

// takeTurn keeps a heartbeat and a TimeoutNow from reaching a server together. Raft v1.8.0 handles them on
// different goroutines, and the heartbeat can turn the new candidate back into a follower. The leader would
// then refuse writes until the transfer times out. The wait is short, so that a call that hangs neither
// prolongs a transfer nor costs the leader its lease.
func (t retryingTransport) takeTurn(target raft.ServerAddress) (done func()) {
	turn := t.s.wire.followers.at(target).turn
	timer := time.NewTimer(t.s.cfg.LeaderLease / 4)
	defer timer.Stop()
	select {
	case turn <- struct{}{}:
		return func() { <-turn }
	case <-timer.C:
		return func() {}
	}
}

// replicates reports whether this server leads in a term and replicates to a server at an
// address.
func (s *Store) replicates(id raft.ServerID, addr raft.ServerAddress, term uint64) bool {
	return s.up() == nil && s.raft.State() == raft.Leader && s.raft.CurrentTerm() == term && s.addressOf(string(id)) == string(addr)
}
