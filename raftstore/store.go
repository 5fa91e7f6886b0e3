package raftstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/raftstore/state"
)

// Store is one server of the replicated store. Make it with Open, then call
// Run, or Close. All other methods may be called concurrently, and from before
// Run on.
type Store struct {
	// verifying counts the calls of raft's VerifyLeader, which end when raft stops.
	verifying sync.WaitGroup
	// sending counts the heartbeats in flight, which end with the connections.
	sending sync.WaitGroup

	// Read-only after Open.
	cfg    Config
	id     string
	logger *slog.Logger
	log    *logStore
	cache  *logCache
	snaps  *snapshotStore
	fsm    *fsm
	dog    *watchdog
	space  *spaceMonitor
	wire   *wire // nil for a cluster of one in memory
	trans  raft.Transport

	// raft is set by Run before started is closed.
	raft    *raftNode
	started chan struct{}
	stopped chan struct{}
	running atomic.Bool

	watch watchers
	turns watchers // woken when the leader changes
	// lostLeader names a leader whose connection has ended, for runFailover.
	lostLeader chan string
	// voteRequested is when a candidate last asked for this server's vote; nil once there is a leader.
	voteRequested atomic.Pointer[time.Time]
	// leaderlessSince is nil while there is a leader.
	leaderlessSince atomic.Pointer[time.Time]
	noting          sync.Mutex // orders the calls of noteLeader
	// newLeader is the ID of a leader that another member follows and this server's configuration lacks.
	newLeader atomic.Pointer[string]
	// cluster is the cluster's ID as this server has stored it.
	cluster atomic.Pointer[string]
	copies  copyCheck
	reach   leaderReach
	clock   steadyClock
	// joining holds the answers to this server's requests to join; nil while it makes none.
	joining atomic.Pointer[string]
	// removed is set once the cluster has answered that this server is not a member.
	removed atomic.Bool
	reads   readBatcher
	// proposals are the commands to be committed while this server leads.
	proposals proposer
	leader    leadership
	transfers transfers
	stored    storedState
	// failed holds the first error that ends Run.
	failed chan error
	// gate is held shared by each proposal until raft has answered it, and exclusively by
	// a restore: raft would let the two race.
	gate sync.RWMutex
	// heartbeats is held shared while a heartbeat is answered, which may write to the log.
	heartbeats sync.RWMutex
	// restoring refuses proposals for now, so that a restore need not wait for new ones.
	restoring atomic.Bool
	// admitted is set once this server has data, or was let into a cluster.
	admitted     atomic.Bool
	applicants   applicants
	incarnations incarnations
	memberTurn   chan struct{} // has an element during a memberTurn
	// ready is set once the server has caught up after its start.
	ready    atomic.Bool
	draining atomic.Bool
	// committed is the highest index known to be committed, as of committedAt. behind is
	// set while applying it takes too long.
	committed   atomic.Uint64
	committedAt atomic.Pointer[time.Time]
	behind      atomic.Bool
	// diverged holds the reason while this server's state differs from the cluster's.
	diverged   atomic.Pointer[error]
	mismatches atomic.Uint64
	digests    state.Digester
	// fileKeys are the at-rest keys as the key file last had them; nil in plaintext.
	fileKeys atomic.Pointer[atrest.Keys]
	rotating sync.Mutex
}

// Open opens the data directory, checks what is in it, and binds RaftAddr. The
// error is a *CorruptError when the data is damaged. The caller must call Run
// or Close.
func Open(cfg Config) (_ *Store, err error) {
	cfg = cfg.withTestDefaults().withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Store{
		cfg:     cfg,
		logger:  cfg.Logger,
		started: make(chan struct{}),
		stopped: make(chan struct{}),
		failed:  make(chan error, 1),

		lostLeader: make(chan string, 1),
		applicants: applicants{heard: map[string]time.Time{}},
	}
	s.proposals.wake = make(chan struct{}, 1)
	s.reads = readBatcher{wake: make(chan struct{}, 1), stopped: make(chan struct{})}
	s.clock.start = time.Now()
	s.reach.lastCall.Store(new(time.Now()))
	s.fsm = newFSM(cfg.Logger, func() {
		s.storeClusterID(s.State().ClusterID())
		s.watch.wake()
	}, s.fail)
	s.memberTurn = make(chan struct{}, 1)
	s.fsm.configured = s.incarnations.keepOnly
	if s.id, err = boundID(cfg.DataDir, cfg.ServerID); err != nil {
		return nil, err
	}
	old, err := hasLog(cfg.DataDir, s.id)
	if err != nil {
		return nil, err
	}
	if !old && !cfg.Bootstrap && cfg.RaftAddr == "" {
		return nil, errNoCluster(cfg.DataDir) // and leave a directory that was named by mistake untouched
	}
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}
	if s.log, err = openLog(cfg.DataDir, cfg.disk, cfg.Fatal); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			s.closeFiles()
		}
	}()
	if s.id == "" {
		if last, _ := s.log.LastIndex(); last > 0 && cfg.ServerID == "" {
			return nil, &CorruptError{filepath.Join(cfg.DataDir, idFile), "it is missing"}
		}
		if s.id, err = bindID(cfg.DataDir, cfg.ServerID); err != nil {
			return nil, err
		}
	}
	s.logger = cfg.Logger.With("server", s.id)
	if cfg.AtRest != nil {
		s.cfg.KeyFile = KeyFile{}
	} else if cfg.KeyFile.Path != "" {
		if s.cfg.AtRest, err = s.openKeyFile(); err != nil {
			return nil, err
		}
	}
	if s.log.sealer, err = openSealer(cfg.DataDir, s.cfg.AtRest); err != nil {
		return nil, err
	}
	free := cfg.disk.free
	if free == nil {
		free = freeBytes
	}
	s.space = &spaceMonitor{dir: cfg.DataDir, log: s.log, free: free, floor: cfg.MinFreeBytes}
	s.space.measure()
	s.dog = &watchdog{log: s.log, limit: cfg.DiskTimeout, fatal: cfg.Fatal}
	stopWatchdog := s.dog.start() // a bootstrap and a recovery write to the log
	defer stopWatchdog()
	s.cache = &logCache{logStore: s.log}
	if err := removeLeftovers(cfg.DataDir); err != nil {
		return nil, err
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(cfg.DataDir, math.MaxInt, newRaftLogger(s.logger, "snapshots"))
	if err != nil {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	s.snaps = &snapshotStore{FileSnapshotStore: files, dir: filepath.Join(cfg.DataDir, "snapshots"), provisional: s.provisional}
	s.snaps.keys.Store(s.cfg.AtRest)
	s.fileKeys.Store(s.cfg.AtRest)
	// Raft makes its files readable to all, and DataDir may have existed before.
	if err := os.Chmod(filepath.Join(cfg.DataDir, "snapshots"), 0o700); err != nil {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	if err := ownerOnly(s.snaps.dir); err != nil {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	if err := s.checkData(); err != nil {
		return nil, err
	}
	if err := s.loadClusterID(); err != nil {
		return nil, err
	}
	if err := s.openTransport(); err != nil {
		return nil, err
	}
	err = s.recoverPeers()
	if err == nil {
		err = s.bootstrap()
	}
	if err != nil {
		s.closeTransport()
		return nil, err
	}
	return s, nil
}

// checkData checks the data that raft starts from and names what is damaged: raft itself
// would use an older snapshot, or panic.
func (s *Store) checkData() error {
	metas, err := s.snaps.List()
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	if err := s.snaps.complete(metas); err != nil {
		return err
	}
	from := uint64(0)
	if len(metas) > 0 {
		st, err := s.readStored(metas[0].ID)
		var locked *LockedError
		if errors.As(err, &locked) {
			return err
		}
		if errors.Is(err, state.ErrNewer) {
			return fmt.Errorf("%s: %w", filepath.Join(s.cfg.DataDir, "snapshots", metas[0].ID), err)
		}
		if err != nil {
			return &CorruptError{filepath.Join(s.cfg.DataDir, "snapshots", metas[0].ID), err.Error()}
		}
		// Until raft has started, this is the state that it will start from.
		s.fsm.state.Store(st)
		from = metas[0].Index + 1
		if term, err := s.log.GetUint64([]byte("CurrentTerm")); err != nil || term == 0 {
			return &CorruptError{s.log.path, "the file is new, but snapshots of an older log exist"}
		}
	}
	return s.log.verify(from)
}

// readStored reads one of the server's own snapshots to the end.
func (s *Store) readStored(id string) (*state.State, error) {
	_, r, err := s.snaps.Open(id)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return readSnapshot(r)
}

func (s *Store) raftConfig(notify chan<- bool) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(s.id)
	c.HeartbeatTimeout = s.cfg.HeartbeatTimeout
	c.ElectionTimeout = s.cfg.ElectionTimeout
	c.LeaderLeaseTimeout = s.cfg.LeaderLease
	c.CommitTimeout = s.cfg.HeartbeatTimeout / 2 // sendCommits is faster
	// Raft reads this many for each message; firstBytes may keep only one of them.
	c.MaxAppendEntries = 32
	c.SnapshotThreshold = math.MaxUint64 // takeSnapshots does it
	c.TrailingLogs = s.cfg.TrailingLogs
	c.Logger = newRaftLogger(s.logger, "raft")
	c.NotifyCh = notify
	c.NoLegacyTelemetry = true
	// The server stays up when it is removed, to say so.
	c.ShutdownOnRemove = false
	return c
}

func errNoCluster(dir string) error {
	return fmt.Errorf("the data directory %s is new; set bootstrap to create a cluster", dir)
}

// bootstrap makes a new data directory the first server of a cluster, if asked to.
func (s *Store) bootstrap() error {
	exists, err := raft.HasExistingState(s.log, s.log, s.snaps)
	if err != nil {
		return fmt.Errorf("open store: %w", err)
	}
	if exists {
		s.admitted.Store(true)
		return nil
	}
	if !s.cfg.Bootstrap {
		if s.wire == nil {
			return errNoCluster(s.cfg.DataDir)
		}
		return nil
	}
	if s.wire != nil && len(s.cfg.Join) > 0 {
		if len(s.peersToAsk()) == 0 {
			return fmt.Errorf("servers lists only this server (%s), so it cannot check whether a cluster already exists: list the other servers too, or omit servers to create a cluster immediately", s.trans.LocalAddr())
		}
		return nil // they are asked first; see join
	}
	if err := raft.BootstrapCluster(s.raftConfig(nil), s.log, s.log, s.snaps, s.trans, s.alone()); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	s.admitted.Store(true)
	s.logger.Info("bootstrapped a new cluster", "address", s.trans.LocalAddr())
	return nil
}

// Run takes part in the cluster until ctx ends or the store cannot go on. It
// hands leadership on before it stops. It returns nil after ctx has ended, and
// only once everything that it started has ended.
func (s *Store) Run(ctx context.Context) error {
	if !s.running.CompareAndSwap(false, true) {
		return errors.New("raftstore: the store has already been started")
	}
	defer s.closeFiles()
	defer close(s.stopped)
	stopWatchdog := s.dog.start() // before raft, which stores its term as it starts
	defer stopWatchdog()
	s.leaderlessSince.Store(new(time.Now()))
	notify := make(chan bool, 8)
	startEpoch := s.State().Epoch()
	r, err := raft.NewRaft(s.raftConfig(notify), s.fsm, s.cache, s.log, s.snaps, s.trans)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	s.raft = &raftNode{Raft: r, stopped: make(chan struct{})}
	var away sync.Map // the followers that do not answer
	// The filter runs inside raft and must not block; the observer itself gets nothing.
	r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		switch data := o.Data.(type) {
		case raft.LeaderObservation:
			s.noteLeader()
		case raft.RaftState:
			away.Clear()
			s.noteLeader()
		case raft.PeerObservation:
			away.Delete(data.Peer.ID)
			s.forgetFollower(data.Peer)
		case raft.FailedHeartbeatObservation:
			if _, known := away.LoadOrStore(data.PeerID, true); !known {
				s.logger.Warn("a server is unreachable", "id", data.PeerID)
			}
		case raft.ResumedHeartbeatObservation:
			away.Delete(data.PeerID)
			s.logger.Info("a server is reachable again", "id", data.PeerID)
		case raft.RequestVoteRequest:
			s.voteRequested.Store(new(time.Now()))
		}
		return false
	}))
	s.noteLeader() // one may have been elected before the observer was registered
	close(s.started)

	// The children outlive ctx: the transfer of leadership needs them.
	children, stop := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	wg.Go(func() { s.space.run(children) })
	wg.Go(func() { s.lead(children, notify) })
	endReads := s.beginReads(children)
	wg.Go(func() { s.serveProposals(children) })
	// These are cancelled before raft stops, so that they begin no repair or transfer meanwhile.
	checks, endChecks := context.WithCancel(children)
	var checking sync.WaitGroup
	checking.Go(func() {
		s.catchUp(checks)
		checking.Go(func() { s.watchProgress(checks) })
		s.keepEqual(checks, startEpoch)
	})
	checking.Go(func() { s.yieldLeadership(checks) })
	wg.Go(func() { s.takeSnapshots(children) })
	if s.wire != nil {
		wg.Go(func() { s.wire.serve(children, s) })
		wg.Go(func() {
			s.findCopy(children)
			wg.Go(func() { s.announce(children) })
			s.watchCopies(children)
		})
		wg.Go(func() { s.watchLeaderReach(children) })
		wg.Go(func() { s.sendCommits(children) })
		wg.Go(func() { s.runFailover(children) })
		wg.Go(func() { s.watchMembership(children) })
		if s.wire.certs != nil {
			wg.Go(func() { s.keepSpares(children) })
		}
	}
	s.electSole()

	select {
	case <-ctx.Done():
		s.handOver()
	case err = <-s.failed:
		s.logger.Error("fatal error, the store cannot continue", "error", err)
	}
	endChecks()
	endReads()
	if s.wire != nil {
		s.wire.hangUp()
	}
	if stopErr := s.raft.stop(); err == nil && stopErr != nil {
		err = fmt.Errorf("stop raft: %w", stopErr)
	}
	s.heartbeats.Lock() // wait for those that are being answered; raft ignores any after them
	defer s.heartbeats.Unlock()
	stop()
	wg.Wait()
	checking.Wait()
	s.verifying.Wait()
	s.sending.Wait()
	// Raft has answered all proposals by now; wait until the callers have the answers.
	s.gate.Lock()
	defer s.gate.Unlock()
	return err
}

// Close releases the resources of a store that is never run.
func (s *Store) Close() error {
	if !s.running.CompareAndSwap(false, true) {
		return errors.New("raftstore: the store has already been started")
	}
	close(s.stopped)
	s.closeTransport()
	return s.closeFiles()
}

func (s *Store) closeFiles() error { return s.log.Close() }

// fail ends Run with an error; only the first one counts.
func (s *Store) fail(err error) {
	select {
	case s.failed <- err:
	default:
	}
}

// handOver moves leadership to another voter before this server goes.
func (s *Store) handOver() {
	ctx, cancel := context.WithTimeout(context.Background(), handOverTimeout)
	defer cancel()
	if err := s.Drain(ctx); err != nil {
		s.logger.Warn("cannot transfer leadership before shutdown", "error", err)
	}
}

const handOverTimeout = 6 * time.Second

// ServerID is the id of this server.
func (s *Store) ServerID() string { return s.id }

// State is this server's state: a snapshot that never changes. It reflects
// everything committed only after ReadIndex.
func (s *Store) State() *state.State { return s.fsm.state.Load() }

// Watch returns a channel that holds a token when the state has changed since the last
// receive, and a function that ends the watch.
func (s *Store) Watch() (<-chan struct{}, func()) { return s.watch.add() }

// Leader returns the leader that this server knows, and whether it is this server; empty
// strings when there is none.
func (s *Store) Leader() (id, addr string, isSelf bool) {
	if s.up() != nil {
		return "", "", false
	}
	a, i := s.currentLeader()
	return string(i), string(a), string(i) == s.id && s.raft.State() == raft.Leader
}

// up returns nil while raft runs.
func (s *Store) up() error {
	select {
	case <-s.stopped:
		return ErrStopped
	default:
	}
	select {
	case <-s.started:
		return nil
	default:
		return ErrNotReady
	}
}

// waitStarted waits for Run.
func (s *Store) waitStarted(ctx context.Context) error {
	select {
	case <-s.started:
		return nil
	case <-s.stopped:
		return ErrStopped
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrNoLeader, ctx.Err())
	}
}
