package raftstore

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// toOrder returns the command of a checked entry if order must see it, and else nil.
func (s *Store) toOrder(entry []byte) *musterv1.Command {
	if len(entry) < headerSize || isCommit(entryType(entry)) {
		return nil // frequent or large, so not worth decoding
	}
	cmd, err := decodeCommand(entry)
	switch {
	case err != nil:
		return nil
	case cmd.GetAddAudit() != nil && s.leads() && !s.State().DropsEarly(cmd, s.steadyNow()):
		return nil // frequent, and ordering would make other writes wait
	case state.NeedsOrder(cmd) || state.DropsExpired(cmd):
		return cmd
	}
	return nil
}

// order returns the proposals to log for a batch of commands that need [state.State.Order]. No other
// proposal may be in flight. After an error nothing was done, and the commands can be submitted again.
func (s *Store) order(batch []*proposal) ([]*proposal, error) {
	// A new leader may not have applied the entries of earlier terms yet.
	if s.leader.term.Load() != s.raft.CurrentTerm() && s.raft.Barrier(s.cfg.ApplyTimeout).Error() != nil {
		return nil, &NotLeaderError{}
	}
	st := s.State()
	var all []*proposal
	for _, p := range batch {
		cmd, mark, next := st.Order(sparing(st, p.toOrder, s.steadyNow()))
		st, all = next, append(all, p)
		var err error
		if cmd != p.toOrder {
			p.entry, err = encodeCommand(cmd)
		}
		if err == nil && mark != nil {
			extra := &proposal{done: make(chan applied, 1)}
			extra.entry, err = encodeCommand(mark)
			all = append(all, extra)
		}
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// sparing returns cmd, or a copy with the time now if its own time would drop records that have not expired. That
// happens when it comes from a clock that is ahead.
func sparing(st *state.State, cmd *musterv1.Command, now time.Time) *musterv1.Command {
	if st.DropsEarly(cmd, now) {
		cmd = proto.CloneOf(cmd)
		cmd.Time = timestamppb.New(now)
	}
	return cmd
}
