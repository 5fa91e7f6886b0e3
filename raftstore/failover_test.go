package raftstore

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// warnings keeps what is logged at warning level and above.
type warnings struct {
	mu  sync.Mutex
	out bytes.Buffer
}

func (w *warnings) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.Write(p)
}

func (w *warnings) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.String()
}

// TestAccept_PortProbeIsNoWarning, since servers ask that of a
// leader whose connection has ended, and load balancers all the time.
func TestAccept_PortProbeIsNoWarning(t *testing.T) {
	parallel(t)
	for name, secure := range map[string]func(*Config){"plaintext": func(*Config) {}, "TLS": newTestCA(t).secure} {
		t.Run(name, func(t *testing.T) {
			var logged warnings
			c := newCluster(t, 1, func(_ int, cfg *Config) {
				secure(cfg)
				cfg.Logger = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
			})
			logs := func(words string) bool {
				before := logged.String()
				raw, err := net.DialTimeout("tcp", c.members[0].cfg.RaftAddr, patience)
				if err == nil {
					_, err = io.WriteString(raw, words)
				}
				if err == nil {
					// The server hangs up once it has had its say, which may be before us.
					_ = raw.(*net.TCPConn).CloseWrite()
					_ = raw.SetReadDeadline(time.Now().Add(patience))
					_, _ = io.Copy(io.Discard, raw)
					_ = raw.Close()
				}
				if err != nil {
					t.Fatal(err)
				}
				return logged.String() != before
			}
			if logs("") {
				t.Errorf("a question without a word is a warning:\n%s", logged.String())
			}
			if !logs("GET / HTTP/1.1\r\n\r\n") {
				t.Error("one who speaks another protocol is no warning")
			}
		})
	}
}

// TestFailover_TakesOneTerm: the later term would take the leadership
// from it again, and writes would wait for an ordinary election. On a busy machine the
// first may be so late that there was nothing to vote for.
//
// This test is not parallel: when other tests take the CPU, an election can need a second term.
func TestFailover_TakesOneTerm(t *testing.T) {
	var terms uint64
	for range 4 {
		if terms = termsOfFailover(t); terms == 1 {
			return
		}
	}
	t.Errorf("it took %d terms: the one that was elected lost it to another", terms)
}

// termsOfFailover is by how many terms the cluster is on when the leader's process
// has ended, and a vote takes longer than what is left until the next one's turn.
func termsOfFailover(t *testing.T) uint64 {
	const slow = 3 * candidateStagger / 5
	var voting atomic.Bool
	c := newCluster(t, 3, func(_ int, cfg *Config) {
		cfg.HeartbeatTimeout, cfg.ElectionTimeout = 3*time.Second, 3*time.Second
		cfg.disk.before = func(op string) error {
			if op == "storing a vote" && voting.Load() {
				time.Sleep(slow)
			}
			return nil
		}
	})
	mustApply(t, c.leader().Store, groupG())
	c.converge()
	leader := c.leader()
	term := leader.raft.CurrentTerm()
	voting.Store(true)
	// As if its process had ended: nobody listens, and its connections are closed.
	leader.wire.hangUp()
	next := c.leader(leader)
	time.Sleep(2 * slow) // the other's turn
	for _, m := range c.members {
		defer m.stop()
	}
	return next.raft.CurrentTerm() - term
}

func TestHasVoted_WaitsForVoteOnDisk(t *testing.T) {
	parallel(t)
	reached, release := make(chan struct{}, 1), make(chan struct{})
	var holding atomic.Bool
	c := newCluster(t, 3, func(_ int, cfg *Config) {
		// So that nobody stands by himself.
		cfg.HeartbeatTimeout, cfg.ElectionTimeout = time.Hour, time.Hour
		cfg.disk.before = func(op string) error {
			if op == "storing a vote" && holding.CompareAndSwap(true, false) {
				reached <- struct{}{}
				<-release
			}
			return nil
		}
	})
	leader := c.leader()
	mustApply(t, leader.Store, groupG())
	c.converge()
	var rest []*member
	for _, m := range c.members {
		if m != leader {
			rest = append(rest, m)
		}
	}
	candidate, voter := rest[0], rest[1]
	if voter.hasVoted(testCtx(t)) {
		t.Error("it has voted for nobody and says so")
	}
	ask := func(voter *member, term, lastIndex, lastTerm uint64) bool {
		addr := candidate.trans.EncodePeer(raft.ServerID(candidate.id), candidate.trans.LocalAddr())
		var answer raft.RequestVoteResponse
		err := candidate.trans.RequestVote(raft.ServerID(voter.id), voter.trans.LocalAddr(), &raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate.id), Addr: addr},
			Term:      term, LastLogIndex: lastIndex, LastLogTerm: lastTerm, LeadershipTransfer: true,
		}, &answer)
		if err != nil {
			t.Error(err)
		}
		return answer.Granted
	}
	// The leader votes, too, and first: a heartbeat of its would say that there is no need.
	term := leader.raft.CurrentTerm()
	if !ask(leader, term+1, 1<<20, term) {
		t.Fatal("the leader does not resign")
	}
	begun, granted := time.Now(), make(chan bool, 1)
	holding.Store(true)
	go func() { granted <- ask(voter, term+1, 1<<20, term) }()
	<-reached
	if voter.hasVoted(testCtx(t)) || time.Since(begun) < candidateStagger {
		t.Error("a vote on its way to disk is not waited for")
	}
	close(release)
	if !<-granted || !voter.hasVoted(testCtx(t)) {
		t.Error("it has voted and does not say so")
	}
	if ask(voter, term+2, 0, 0) || voter.hasVoted(testCtx(t)) {
		t.Error("what was refused counts as a vote")
	}
}

func TestFailover_CallsLeaveASilentLeader(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, func(i int, cfg *Config) {
		shortTimeouts(i, cfg)
		cfg.Handle = func(context.Context, string, []byte) ([]byte, error) { return nil, nil }
	})
	leader, follower := c.leader(), c.followers()[0]
	if err := follower.ReadIndex(testCtx(t)); err != nil { // connects
		t.Fatal(err)
	}
	c.net.mu.Lock()
	c.net.silent = leader.id
	c.net.mu.Unlock()
	defer c.net.isolate(leader.id) // closes the connections, so that the servers stop at once

	var calls sync.WaitGroup
	for name, call := range map[string]func(context.Context) error{
		"ReadIndex":  follower.ReadIndex,
		"Apply":      func(ctx context.Context) error { _, err := follower.Apply(ctx, repeatable(groupG())); return err },
		"CallLeader": func(ctx context.Context) error { _, err := follower.CallLeader(ctx, true, nil); return err },
	} {
		calls.Go(func() {
			if err := call(testCtx(t)); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	calls.Wait()
}
