package raftstore

import (
	"sync"
	"testing"

	"github.com/hashicorp/raft"
)

func TestTransport_SkipsClosedConnections(t *testing.T) {
	parallel(t)
	c := newCluster(t, 2, nil)
	from, to := c.leader(), c.followers()[0]
	// All requests are of term 0, so that the follower responds and ignores them.
	id, addr, header := raft.ServerID(to.id), to.trans.LocalAddr(), from.header()
	trans := retryingTransport{from.wire.trans, from.Store}
	beat := func() error {
		return trans.AppendEntries(id, addr, &raft.AppendEntriesRequest{RPCHeader: header}, &raft.AppendEntriesResponse{})
	}
	for name, call := range map[string]func() error{
		"heartbeat": beat,
		"append": func() error {
			return trans.appendOnce(id, addr, &raft.AppendEntriesRequest{RPCHeader: header, PrevLogEntry: 1}, &raft.AppendEntriesResponse{})
		},
		"pre-vote": func() error {
			return trans.RequestPreVote(id, addr, &raft.RequestPreVoteRequest{RPCHeader: header}, &raft.RequestPreVoteResponse{})
		},
		"vote": func() error {
			return trans.RequestVote(id, addr, &raft.RequestVoteRequest{RPCHeader: header}, &raft.RequestVoteResponse{})
		},
	} {
		var filling sync.WaitGroup
		for range 4 * maxPool {
			filling.Go(func() { _ = beat() }) // only to fill the pool
		}
		filling.Wait()
		from.wire.conns.closeWhere(func(*peerConn) bool { return true })
		if err := call(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
