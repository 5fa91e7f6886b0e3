package raftstore

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testwait"
)

// plainStream speaks raft's protocol to a server in plaintext.
type plainStream struct{ net.Listener }

func (plainStream) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", string(addr), timeout)
	if err == nil {
		_, err = io.WriteString(c, protoRaft)
	}
	return c, err
}

// Raft panics when it cannot write the term that a heartbeat brings.
func TestRun_ClosesTheLogAfterTheLastHeartbeat(t *testing.T) {
	parallel(t)
	var armed atomic.Bool
	writing, release := make(chan struct{}), make(chan struct{})
	cfg := quick(Config{DataDir: t.TempDir(), RaftAddr: "127.0.0.1:0", Insecure: true, Bootstrap: true, Logger: quiet()})
	cfg.disk.before = func(op string) error {
		if op == "storing the term" && armed.CompareAndSwap(true, false) {
			close(writing)
			<-release
		}
		return nil
	}
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	if err := s.WaitLeader(testCtx(t)); err != nil {
		t.Fatal(err)
	}

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	other := raft.NewNetworkTransport(plainStream{ln}, 1, time.Minute, io.Discard)
	defer other.Close()
	armed.Store(true)
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		_ = other.AppendEntries("x", s.trans.LocalAddr(), &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("x"), Addr: []byte("x")},
			Term:      s.raft.CurrentTerm() + 5,
		}, &raft.AppendEntriesResponse{})
	}()
	<-writing
	cancel()
	select {
	case <-ended:
		t.Error("the store ended while the term of a heartbeat was being written")
	case <-time.After(500 * time.Millisecond):
	}
	close(release)
	if err := <-ended; err != nil {
		t.Error(err)
	}
	<-answered
}

// Raft leaves the futures of committed entries unanswered if it stops before it has applied them.
func TestRun_EndsWithCommittedEntriesNotYetApplied(t *testing.T) {
	parallel(t)
	s, err := Open(quick(Config{DataDir: t.TempDir(), Bootstrap: true, Logger: quiet()}))
	if err != nil {
		t.Fatal(err)
	}
	var armed atomic.Bool
	applying, release, published := make(chan struct{}), make(chan struct{}), s.fsm.published
	s.fsm.published = func() {
		if published(); armed.CompareAndSwap(true, false) {
			close(applying)
			<-release
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	if err := s.WaitLeader(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	mustApply(t, s, groupG())

	var callers sync.WaitGroup
	armed.Store(true)
	callers.Go(func() { _, _ = s.Apply(t.Context(), putService("g", "first", "")) })
	<-applying
	commit := func(call func()) {
		index := s.raft.CommitIndex()
		callers.Go(call)
		testwait.Until(t, "the commit", func() bool { return s.raft.CommitIndex() > index })
	}
	for range 20 { // before each, raft chooses at random between applying and stopping
		commit(func() { _ = s.raft.Barrier(0).Error() })
	}
	commit(func() {
		var unknown *unknownError
		if _, err := s.Apply(t.Context(), putService("g", "last", "")); err != nil && !errors.As(err, &unknown) {
			t.Errorf("a committed command got %v, want an unknown outcome", err)
		}
	})
	cancel()
	testwait.Until(t, "raft's shutdown", func() bool { return s.raft.State() == raft.Shutdown })
	close(release)
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-testCtx(t).Done():
		t.Fatal("the store did not end")
	}
	callers.Wait()
}
