package raftstore

import (
	"reflect"
	"time"

	"github.com/hashicorp/raft"
)

// raftNode is a raft whose futures all end, at the latest with [raftNode.stop]. Raft itself never answers
// those that are in its buffered channels when it shuts down, such as entries that are committed but not applied.
type raftNode struct {
	*raft.Raft
	stopped chan struct{}
}

// stop shuts raft down. Futures without an answer then return [raft.ErrRaftShutdown].
func (n *raftNode) stop() error {
	defer close(n.stopped)
	return n.Shutdown().Error()
}

// endingWith makes a future's Error return when stopped is closed. Raft has a field for that purpose, in an unexported type.
// The alternative, a goroutine that waits for the future, would never end. Futures without the field are already answered.
func endingWith[F raft.Future](stopped chan struct{}, future F) F {
	if v := reflect.ValueOf(future); v.Kind() == reflect.Pointer {
		if field := v.Elem().FieldByName("ShutdownCh"); field.CanSet() {
			field.Set(reflect.ValueOf(stopped))
		}
	}
	return future
}

func (n *raftNode) Apply(entry []byte, timeout time.Duration) raft.ApplyFuture {
	return endingWith(n.stopped, n.Raft.Apply(entry, timeout))
}

func (n *raftNode) Barrier(timeout time.Duration) raft.Future {
	return endingWith(n.stopped, n.Raft.Barrier(timeout))
}

func (n *raftNode) VerifyLeader() raft.Future {
	return endingWith(n.stopped, n.Raft.VerifyLeader())
}

func (n *raftNode) AddVoter(id raft.ServerID, address raft.ServerAddress, index uint64, timeout time.Duration) raft.IndexFuture {
	return endingWith(n.stopped, n.Raft.AddVoter(id, address, index, timeout))
}

func (n *raftNode) AddNonvoter(id raft.ServerID, address raft.ServerAddress, index uint64, timeout time.Duration) raft.IndexFuture {
	return endingWith(n.stopped, n.Raft.AddNonvoter(id, address, index, timeout))
}

func (n *raftNode) DemoteVoter(id raft.ServerID, index uint64, timeout time.Duration) raft.IndexFuture {
	return endingWith(n.stopped, n.Raft.DemoteVoter(id, index, timeout))
}

func (n *raftNode) RemoveServer(id raft.ServerID, index uint64, timeout time.Duration) raft.IndexFuture {
	return endingWith(n.stopped, n.Raft.RemoveServer(id, index, timeout))
}

func (n *raftNode) LeadershipTransferToServer(id raft.ServerID, address raft.ServerAddress) raft.Future {
	return endingWith(n.stopped, n.Raft.LeadershipTransferToServer(id, address))
}
