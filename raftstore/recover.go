package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/raftstore/state"
)

// peersFile, in the data directory of a stopped server, replaces the cluster's configuration
// when the server opens: the recovery from the permanent loss of a majority. It is a JSON array of
// `{"id": "...", "address": "host:port", "non_voter": false}`.
const peersFile = "peers.json"

// recoveryEpoch holds the epoch of an unfinished recovery, in case of a crash.
const recoveryEpoch = "recovery-epoch"

// recoverPeers applies a peers.json, if there is one. This commits log entries that were never
// committed, and may lose entries that other servers committed. So the epoch rises, and no
// data plane goes back to an older configuration.
func (s *Store) recoverPeers() error {
	path := filepath.Join(s.cfg.DataDir, peersFile)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	servers, err := raft.ReadConfigJSON(path)
	if err != nil {
		return fmt.Errorf("recover: %s: %w", path, err)
	}
	if !slices.ContainsFunc(servers.Servers, func(one raft.Server) bool { return string(one.ID) == s.id }) {
		// It would wait for a leader forever, in an epoch of its own.
		return fmt.Errorf("recover: %s does not list this server, %q; it must list the remaining servers and be identical on all of them", path, s.id)
	}
	st, err := s.replayLog()
	if err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	epoch, err := s.recoveryTarget(st.Epoch() + 1)
	if err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	st = st.WithEpoch(epoch)
	if err := s.skipTerms(); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	if err := raft.RecoverCluster(s.raftConfig(nil), recoveryFSM{st}, s.log, s.log, s.snaps, s.trans, servers); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	if err := atomicfile.Rename(path, path+".done"); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	_ = os.Remove(filepath.Join(s.cfg.DataDir, recoveryEpoch))
	if err := atomicfile.SyncDir(s.cfg.DataDir); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	s.fsm.state.Store(st)
	s.logger.Warn("recovered the cluster from peers.json", "servers", len(servers.Servers), "epoch", st.Epoch(), "index", st.Index())
	return nil
}

// recoveryTarget returns the epoch after this recovery: the given one, or that of an interrupted
// attempt. It is stored first, so that a repeated recovery leads to the same epoch.
func (s *Store) recoveryTarget(epoch uint64) (uint64, error) {
	path := filepath.Join(s.cfg.DataDir, recoveryEpoch)
	data, err := os.ReadFile(path)
	if err == nil && len(data) == 8 {
		return binary.BigEndian.Uint64(data), nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	return epoch, atomicfile.Write(path, binary.BigEndian.AppendUint64(nil, epoch), 0o600)
}

// recoveryTerms is the least by which a recovery raises the term.
const recoveryTerms = 1000

// skipTerms raises the term above any that the old cluster is likely to have reached. Otherwise a
// server that starts late, with entries of a term that the others never saw, could win an election
// and discard the writes that were acknowledged since the recovery. The term is rounded, so that the
// servers usually arrive at the same one.
func (s *Store) skipTerms() error {
	term, err := s.log.GetUint64([]byte("CurrentTerm"))
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil // a new directory, which raft refuses to recover
	}
	if err != nil {
		return err
	}
	return s.log.SetUint64([]byte("CurrentTerm"), (term/recoveryTerms+2)*recoveryTerms)
}

// provisional reports whether this server's snapshots may be of a history that the cluster does not have.
// A recovery leaves a snapshot of the server's own log, and an empty log until a leader accepts that history.
func (s *Store) provisional() bool {
	last, err := s.log.LastIndex()
	return err == nil && last == 0 && !s.ready.Load()
}

// replayLog returns the state after all entries in this server's log, committed or not. It does not
// change the store.
func (s *Store) replayLog() (*state.State, error) {
	replay := newFSM(s.logger, func() {}, func(error) {})
	snapshot := s.newestSnapshot().Index
	replay.state.Store(s.State())
	last, err := s.log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("read the log: %w", err)
	}
	for i := max(snapshot, replay.state.Load().Index()) + 1; i <= last; i++ {
		var entry raft.Log
		if err := s.log.GetLog(i, &entry); err != nil {
			return nil, fmt.Errorf("read log entry %d: %w", i, err)
		}
		if applicable(&entry) {
			replay.Apply(&entry)
		}
		if replay.halted != nil {
			return nil, replay.halted
		}
	}
	return replay.state.Load(), nil
}

// recoveryFSM hands RecoverCluster a state that already reflects the whole log.
type recoveryFSM struct{ state *state.State }

func (recoveryFSM) Apply(*raft.Log) any { return nil }

func (recoveryFSM) Restore(io.ReadCloser) error { return nil }

func (f recoveryFSM) Snapshot() (raft.FSMSnapshot, error) { return fsmSnapshot(f), nil }

// PeersFile returns the content of a peers.json for the given servers.
func PeersFile(peers []Peer) []byte {
	var out bytes.Buffer
	out.WriteString("[\n")
	for i, p := range peers {
		end := ","
		if i == len(peers)-1 {
			end = ""
		}
		fmt.Fprintf(&out, "  {\"id\": %q, \"address\": %q, \"non_voter\": %v}%s\n", p.ID, p.Address, !p.Voter, end)
	}
	out.WriteString("]\n")
	return out.Bytes()
}
