package raftstore

import (
	"errors"
	"fmt"
	"time"
)

var (
	// ErrNoLeader says that no leader was found in time. Nothing was done.
	ErrNoLeader = errors.New("no leader")
	// ErrNotLeader is wrapped by every *NotLeaderError. Nothing was done.
	ErrNotLeader = errors.New("not the leader")
	// ErrUnknown is wrapped by errors after which a command may have been committed. A
	// command with a request_id can be repeated safely.
	ErrUnknown = errors.New("the outcome is unknown")
	// ErrStopped says that the store stops or has stopped. Nothing was done.
	ErrStopped = errors.New("the store has stopped")
	// ErrNotReady says that the server has not caught up with the cluster yet.
	ErrNotReady = errors.New("not caught up with the cluster yet")
	// ErrTooLarge says that a command is larger than MaxCommand.
	ErrTooLarge = errors.New("the transaction is too large")
	// ErrDiskFull is wrapped by every *DiskFullError. Nothing was done.
	ErrDiskFull = errors.New("the disk is full")
	// ErrCorrupt is wrapped by every *CorruptError.
	ErrCorrupt = errors.New("data on disk is corrupt")
	// ErrIncompatible says that the log holds an entry that this version does
	// not know and must not skip.
	ErrIncompatible = errors.New("the log contains an entry from a newer version")
	// ErrPoison says that a command was committed but cannot be applied. All servers
	// skipped it; the state is unchanged.
	ErrPoison = errors.New("the command cannot be applied")
)

// NotLeaderError names the server that should be asked instead.
type NotLeaderError struct {
	// Leader is the leader's raft address; empty when there is none.
	Leader string
}

func (e *NotLeaderError) Error() string {
	if e.Leader == "" {
		return "not the leader, and no leader is known"
	}
	return fmt.Sprintf("not the leader; the leader is at %s", e.Leader)
}

func (e *NotLeaderError) Unwrap() error { return ErrNotLeader }

// unknownError is an error that leaves the outcome open.
type unknownError struct{ cause error }

func (e *unknownError) Error() string   { return "the outcome is unknown: " + e.cause.Error() }
func (e *unknownError) Unwrap() []error { return []error{ErrUnknown, e.cause} }

// DiskFullError says that writes are refused because too little space is free.
type DiskFullError struct {
	Dir string
	// Free and Floor are in bytes.
	Free, Floor uint64
}

func (e *DiskFullError) Error() string {
	return fmt.Sprintf("the disk of %s is full: %d MiB are free, writes need %d", e.Dir, e.Free>>20, e.Floor>>20)
}

func (e *DiskFullError) Unwrap() error { return ErrDiskFull }

// CorruptError names the damaged file and what to do.
type CorruptError struct {
	Path   string
	Detail string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s is corrupt: %s (move the data directory away; then remove this server from its cluster and let it rejoin, or, if it was the only server, start with an empty directory and restore a backup)", e.Path, e.Detail)
}

func (e *CorruptError) Unwrap() error { return ErrCorrupt }

// LockedError says that data on disk is encrypted and cannot be read with the keys
// that were given.
type LockedError struct {
	Path   string
	Reason error
}

func (e *LockedError) Error() string {
	return fmt.Sprintf("%s cannot be read: %s (provide the key file that it was written with; when rotating, add the new key above the old ones)", e.Path, e.Reason)
}

func (e *LockedError) Unwrap() error { return e.Reason }

// DiskStalledError says that a write has been in flight for too long.
type DiskStalledError struct {
	Op  string
	For time.Duration
}

func (e *DiskStalledError) Error() string {
	return fmt.Sprintf("disk stalled: %s has taken %s", e.Op, e.For.Round(time.Millisecond))
}
