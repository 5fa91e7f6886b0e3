package raftstore

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/raftstore/state"
)

// Config configures a Store. The zero values of everything but DataDir stand
// for defaults.
type Config struct {
	// DataDir is where the log, the snapshots and the server's id are kept. It
	// is made with mode 0700. Only one process can use it at a time.
	DataDir string
	// ServerID names this server in the cluster, for good. Default: a UUID,
	// made once and kept in DataDir.
	ServerID string
	// RaftAddr is the host:port on which the other servers reach this one. Empty
	// makes a cluster of this server alone, which no other can join.
	RaftAddr string
	// Advertise is the host:port that the other servers are given. Default: the
	// address on which RaftAddr listens; required when that is a wildcard.
	Advertise string
	// Bootstrap makes a new data directory the first server of a new cluster: at once,
	// or, with Join, when each server in Join has answered that it is in no cluster. It
	// has no effect on a data directory that belongs to a cluster.
	Bootstrap bool
	// Join lists raft addresses of servers of the cluster that a new data directory
	// joins. Ignored afterwards.
	Join []string
	// TLS names the certificate files of the servers' connections. It is
	// required with RaftAddr unless Insecure is set.
	TLS TLSFiles
	// TLSContent, if set, is read in place of those files, which a full disk keeps from being renewed.
	// identity is the PEM chain and key. It may be called concurrently.
	TLSContent func() (identity, authorities []byte)
	// CheckRevoked returns an error if a state refuses the verified certificate of another server.
	// Default: none is refused.
	CheckRevoked func(*state.State, *x509.Certificate) error
	// Insecure lets servers talk in plaintext. RaftAddr must be a loopback address.
	Insecure bool

	// AtRest encrypts the log and the snapshots on this server's disk; the other
	// servers may have other keys, or none. Existing plaintext stays readable. A data
	// directory cannot go back to plaintext. Default: plaintext.
	AtRest *atrest.Keys
	// KeyFile, if it has a path, provides the keys when AtRest is nil.
	KeyFile KeyFile

	// Logger receives the log of raft and of the store. Default: slog.Default.
	Logger *slog.Logger
	// Fatal is called when the process must end at once because its disk hangs or is
	// corrupt. It should not return. Default: log and exit with status 1. In a test
	// binary the default logs to standard error, and the default DiskTimeout does not apply.
	Fatal func(error)
	// FlushLog, if set, is called by the default Fatal before the process exits.
	FlushLog func()
	// Handle answers the messages that other servers send with Call. It may be called
	// concurrently, and must return when ctx ends. Default: refuse all.
	Handle Handler
	// Serves returns why the rest of the server is not ready, or nil; the other servers see it in
	// this server's status. Default: always nil.
	Serves func() error
	// CheckServers returns an error that names a member which may be older than a release. It is called for every
	// write. Default: always nil.
	CheckServers func(context.Context, release.Number) error

	// HeartbeatTimeout is how long a follower waits for its leader before it starts an
	// election, ElectionTimeout how long an election may take, and LeaderLease how long
	// a leader keeps leading without a majority; LeaderLease <=
	// HeartbeatTimeout <= ElectionTimeout. HeartbeatTimeout is 1 s by default, or less
	// if that does not fit the other two. These default to HeartbeatTimeout, and
	// ElectionTimeout to at least 500 ms.
	HeartbeatTimeout, ElectionTimeout, LeaderLease time.Duration
	// ApplyTimeout bounds Apply and ReadIndex when their context has no
	// deadline. Default 10 s.
	ApplyTimeout time.Duration
	// BehindAfter is how long the server may lack a committed entry before it is no longer
	// ready. Default 5 s.
	BehindAfter time.Duration

	// SnapshotThreshold is after how many log entries a snapshot is taken (earlier if they
	// are large), SnapshotInterval how often that is checked, TrailingLogs how many
	// entries are kept for followers that lag. Defaults: 8192, 60 s, 10240.
	SnapshotThreshold, TrailingLogs uint64
	SnapshotInterval                time.Duration

	// DiskTimeout is how long one write to disk may take before Fatal is called.
	// Default 8 s; negative: no limit.
	DiskTimeout time.Duration
	// MinFreeBytes is the free space below which writes are refused. Default
	// 64 MiB; negative: none.
	MinFreeBytes int64

	// Autopilot says when servers are promoted and removed.
	Autopilot Autopilot

	// dial and listen are replaced by tests that break the network.
	dial   func(addr string, timeout time.Duration) (net.Conn, error)
	listen func(addr string) (net.Listener, error)
	// disk is replaced by tests that break the disk.
	disk diskHooks
	// rpcTimeout is shorter in tests.
	rpcTimeout time.Duration
}

// Autopilot says when the leader promotes and removes servers.
type Autopilot struct {
	// Stabilize is how long a joined server must keep up before it gets a vote.
	// Default 5 s.
	Stabilize time.Duration
	// MaxTrailing is how many entries a server may be behind and still count as
	// keeping up. Default 250.
	MaxTrailing uint64
	// MinQuorum is the number of voters below which no dead server is ever
	// removed. 0 removes none; else at least 3.
	MinQuorum uint
	// DeadAfter is how long a server must have been out of reach to count as
	// dead. Default 24 h.
	DeadAfter time.Duration
	// interval is how often the servers are checked, and check themselves. Default 1 s.
	interval time.Duration
}

// Defaults returns the default configuration.
func Defaults() Config { return Config{}.withDefaults() }

func (c Config) withDefaults() Config {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Fatal == nil {
		c.Fatal = logAndExit(c.Logger, c.FlushLog)
	}
	// Heartbeats are up to a fifth of the timeout apart, which must be well within a configured lease.
	forLease := max(500*time.Millisecond, 2*cmp.Or(c.LeaderLease, time.Second))
	def(&c.HeartbeatTimeout, min(time.Second, forLease, cmp.Or(c.ElectionTimeout, time.Second)))
	def(&c.ElectionTimeout, max(c.HeartbeatTimeout, 500*time.Millisecond))
	def(&c.LeaderLease, c.HeartbeatTimeout)
	def(&c.ApplyTimeout, 10*time.Second)
	def(&c.BehindAfter, 5*time.Second)
	def(&c.rpcTimeout, rpcTimeout)
	def(&c.SnapshotInterval, time.Minute)
	if c.SnapshotThreshold == 0 {
		c.SnapshotThreshold = 8192
	}
	if c.TrailingLogs == 0 {
		// With fewer than the threshold, the entries after a snapshot could be gone
		// before a follower has restored it.
		c.TrailingLogs = c.SnapshotThreshold + c.SnapshotThreshold/4
	}
	def(&c.DiskTimeout, defaultDiskTimeout)
	if c.Serves == nil {
		c.Serves = func() error { return nil }
	}
	if c.CheckServers == nil {
		c.CheckServers = func(context.Context, release.Number) error { return nil }
	}
	if c.MinFreeBytes == 0 {
		c.MinFreeBytes = 64 << 20
	}
	def(&c.Autopilot.Stabilize, 5*time.Second)
	def(&c.Autopilot.DeadAfter, 24*time.Hour)
	def(&c.Autopilot.interval, time.Second)
	if c.Autopilot.MaxTrailing == 0 {
		c.Autopilot.MaxTrailing = 250
	}
	return c
}

// CheckValues returns an error for a value that [Open] would refuse. It reads no file, and accepts missing fields.
func (c Config) CheckValues() error {
	switch c = c.withDefaults(); {
	case c.LeaderLease > c.HeartbeatTimeout || c.HeartbeatTimeout > c.ElectionTimeout:
		return fmt.Errorf("raftstore: timeouts must satisfy leader_lease (%s) <= heartbeat_timeout (%s) <= election_timeout (%s)", c.LeaderLease, c.HeartbeatTimeout, c.ElectionTimeout)
	case c.LeaderLease < 5*time.Millisecond: // Raft's minimum for all three
		return fmt.Errorf("raftstore: leader_lease (%s), by default heartbeat_timeout, must be at least 5ms", c.LeaderLease)
	case c.Autopilot.MinQuorum == 1 || c.Autopilot.MinQuorum == 2:
		return errors.New("raftstore: remove_dead_min_quorum must be 0 or at least 3")
	case len(c.ServerID) > 128:
		return errors.New("raftstore: server_id is longer than 128 bytes")
	case strings.ContainsFunc(c.ServerID, notIDRune):
		return fmt.Errorf("raftstore: server_id %q: only a-z, A-Z, 0-9, '-', '_' and '.' are allowed", c.ServerID)
	}
	return nil
}

// validate names fields like the settings of a server, which are what users see.
func (c Config) validate() error {
	if c.DataDir == "" {
		return errors.New("raftstore: data_dir is required")
	}
	if err := c.CheckValues(); err != nil || c.RaftAddr == "" {
		return err
	}
	host, _, err := net.SplitHostPort(c.RaftAddr)
	if err != nil {
		return fmt.Errorf("raftstore: raft_addr: %w", err)
	}
	if c.TLS.enabled() {
		return c.TLS.validate()
	}
	if !c.Insecure {
		return errors.New("raftstore: raft_addr needs servers_ca_file, servers_cert_file and servers_key_file, or insecure on a loopback address")
	}
	if ip := net.ParseIP(host); (ip == nil || !ip.IsLoopback()) && host != "localhost" {
		return fmt.Errorf("raftstore: insecure needs a loopback address for raft_addr, not %q", host)
	}
	return nil
}
