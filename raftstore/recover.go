package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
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
	throwaway := &recoveryFSM{fsm: newFSM(s.logger, func() {}, func(error) {})}
	if throwaway.epoch, err = s.recoveryTarget(); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	if err := raft.RecoverCluster(s.raftConfig(nil), throwaway, s.log, s.log, s.snaps, s.trans, servers); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	if err := os.Rename(path, path+".done"); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	_ = os.Remove(filepath.Join(s.cfg.DataDir, recoveryEpoch))
	if err := syncDir(s.cfg.DataDir); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	st := throwaway.state.Load().WithEpoch(throwaway.epoch)
	s.fsm.state.Store(st)
	s.logger.Warn("recovered the cluster from peers.json", "servers", len(servers.Servers), "epoch", st.Epoch(), "index", st.Index())
	return nil
}

// recoveryTarget returns the epoch after this recovery: one above the newest of snapshot and
// log. It is stored first, so that a repeated recovery leads to the same epoch.
func (s *Store) recoveryTarget() (uint64, error) {
	path := filepath.Join(s.cfg.DataDir, recoveryEpoch)
	data, err := os.ReadFile(path)
	if err == nil && len(data) == 8 {
		return binary.BigEndian.Uint64(data), nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	epoch, err := s.lastEpoch()
	if err != nil {
		return 0, err
	}
	return epoch + 1, writeFileSync(path, binary.BigEndian.AppendUint64(nil, epoch+1), 0o600)
}

// lastEpoch replays the log on top of the snapshot that checkData has read.
func (s *Store) lastEpoch() (uint64, error) {
	replay := newFSM(s.logger, func() {}, func(error) {})
	replay.state.Store(s.fsm.state.Load())
	last, err := s.log.LastIndex()
	if err != nil {
		return 0, err
	}
	for i := s.snapshotIndex + 1; i <= last; i++ {
		var entry raft.Log
		if err := s.log.GetLog(i, &entry); err != nil {
			return 0, err
		}
		replay.ApplyBatch([]*raft.Log{&entry})
		if replay.halted != nil {
			return 0, replay.halted
		}
	}
	return replay.state.Load().Epoch(), nil
}

// recoveryFSM is an FSM whose snapshots have a given epoch.
type recoveryFSM struct {
	*fsm
	epoch uint64
}

// Apply is needed because RecoverCluster does not batch.
func (f *recoveryFSM) Apply(l *raft.Log) any { return f.fsm.Apply(l) }

func (f *recoveryFSM) Snapshot() (raft.FSMSnapshot, error) {
	if f.halted != nil {
		return nil, f.halted
	}
	return fsmSnapshot{f.state.Load().WithEpoch(f.epoch)}, nil
}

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
