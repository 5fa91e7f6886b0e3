package raftstore

import (
	"encoding/binary"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// toOrder returns the command of a checked entry if [state.NeedsOrder] holds for it, and else nil.
func toOrder(entry []byte) *musterv1.Command {
	if len(entry) < headerSize {
		return nil
	}
	if typ := binary.BigEndian.Uint16(entry[4:]); isCommit(typ) || typ == typeAddAudit {
		return nil // frequent or large, so not worth decoding
	}
	if cmd, err := decodeCommand(entry); err == nil && state.NeedsOrder(cmd) {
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
		cmd, mark, next := st.Order(sparingTokens(st, p.toOrder, time.Now()))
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

// sparingTokens returns cmd, or a copy with the time now if cmd creates a join token and its own time would
// drop tokens that still work. That happens when it comes from a server whose clock is ahead of the leader's.
func sparingTokens(st *state.State, cmd *musterv1.Command, now time.Time) *musterv1.Command {
	if cmd.GetChangeJoining().GetCreateToken() == nil {
		return cmd
	}
	for t := range st.JoinTokens() {
		if state.JoinTokenWorks(t, now) && !state.JoinTokenWorks(t, cmd.GetTime().AsTime()) {
			cmd = proto.CloneOf(cmd)
			cmd.Time = timestamppb.New(now)
			break
		}
	}
	return cmd
}
