package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// Releases 0.6 and 0.7 skip some valid commits of earlier releases, and then fail all later commits of that group. A cluster may have
// written on from there, so its log can hold two histories of one group. Applying both would silently lose the second.

// errForked says that the log has two histories of a group.
var errForked = errors.New("0.6 or 0.7 skipped an earlier write of the group, and then wrote on without it")

// optOutRelease returns the release by whose type 0.6 and 0.7 expect the objects of a commit, or 0. They skip an entry of an
// older type.
func optOutRelease(commit *musterv1.CommitCommand) (n release.Number) {
	for _, c := range commit.GetChanges() {
		r := c.GetPut()
		if r == nil {
			continue
		}
		if owner.Of(r) != "" || len(r.GetSettings().GetLabels())+len(r.GetPluginMetadata().GetLabels()) > 0 {
			return 6
		}
		if client := r.GetSsl().GetClient(); r.GetSettings().GetCharset() != "" || (client != nil && client.AllowPlainHttp != nil) {
			n = 5
		}
	}
	return n
}

// skippingState follows the state that 0.6 and 0.7 derive from the log, from the first entry that they skip until one that
// they cannot read.
type skippingState struct {
	// state is nil outside that range.
	state atomic.Pointer[state.State]
	// forgettable allows snapshots within the range. After a restart from one, the second history could not be recognized.
	forgettable atomic.Bool
}

// apply follows a command that is about to be applied to before, and reports whether it is a commit or deletion that succeeds for 0.7.
func (s *skippingState) apply(before *state.State, cmd *musterv1.Command, needs release.Number, logger *slog.Logger) (succeeds bool) {
	skipping := s.state.Load()
	switch {
	case needs > 7:
		s.state.Store(nil)
	case optOutRelease(cmd.GetCommit()) > needs:
		logger.Warn("applying a write that 0.6 and 0.7 skip, with the later ones of its group", "group", cmd.GetCommit().GetGroup())
		s.state.CompareAndSwap(nil, before)
	case skipping != nil:
		next, result := skipping.Apply(cmd)
		s.state.Store(next)
		return writtenGroup(cmd) != "" && result.Err == nil && !result.Replayed
	}
	return false
}

// writtenGroup returns the group of a command whose outcome depends on the group's objects, or "".
func writtenGroup(cmd *musterv1.Command) string {
	return cmp.Or(cmd.GetCommit().GetGroup(), cmd.GetDeleteGroup().GetId())
}

// differsIn reports whether 0.7 has another revision of a group than current.
func (s *skippingState) differsIn(current *state.State, group string) bool {
	skipping := s.state.Load()
	if skipping == nil {
		return false
	}
	theirs, found := skipping.Group(group)
	ours, exists := current.Group(group)
	return found != exists || (found && (theirs.Revision() != ours.Revision() || theirs.Mark() != ours.Mark()))
}

// blocksSnapshot reports whether the log must stay, so that a restart finds the skipped entry again.
func (s *skippingState) blocksSnapshot() bool { return s.state.Load() != nil && !s.forgettable.Load() }

func forked(index uint64, group string) error {
	return fmt.Errorf("log entry %d, of group %q: %w. Nothing was changed: start 0.7 on this data, save a new backup, and restore that; see %s",
		index, group, errForked, manual.URL("docs/operate/upgrade.md#a-log-with-two-histories"))
}
