package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/upgrade"
)

const _ = uint(8 - release.Current)

// forwardedRaise returns the transaction of `muster group update --level 7` at a server of 0.7. That is the remedy for an upgrade
// that has stopped at its first server, which leads if no server of 0.7 can. It sets no mark, so 0.7 can apply it.
func forwardedRaise(ctx context.Context, req *musterv1.UpdateGroupRequest) (*transaction, error) {
	if req.GetGroup().GetLevel() != state.GroupLevel {
		return nil, &state.InvalidError{Field: "group.level", Reason: fmt.Sprintf("must be %d, because the leader runs %s", state.GroupLevel, release.Current)}
	}
	return &transaction{
		group: req.GetGroup().GetId(), editsAll: editsAllGroups(ctx),
		command: func(g *state.Group) (draft, error) {
			commit := &musterv1.CommitCommand{Message: fmt.Sprintf("set level %d", state.GroupLevel)}
			return raiseOf(g, commit, func(changes upgrade.Changes, _ *state.Group) bool { return changes.Block() })
		},
	}, nil
}

// commitBesidePrevious validates a rollback on this follower, and has the leader only append it to the log. A leader of 0.7 would bring
// revoked credentials back, but its state machine knows every field of the command.
func (s *Service) commitBesidePrevious(ctx context.Context, tx *transaction) (*musterv1.CommitResponse, error) {
	for ctx.Err() == nil {
		e, err := s.preview(ctx, tx)
		if first, known := s.replay(ctx, tx); known {
			return first.Commit, first.Err
		}
		if err != nil {
			return nil, err
		}
		if !tx.counted && !tx.enforces() && e.outcome.Group != e.before {
			if err := s.countChange(e.before.ID()); err != nil {
				return nil, err
			}
			tx.counted = true
		}
		e.commit.ExpectedRevision, e.commit.JudgedOn = new(e.before.Revision()), new(e.before.Mark())
		res, err := s.apply(ctx, e.command)
		if _, overtaken := errors.AsType[*state.RevisionConflict](err); !overtaken {
			return e.answer(res.Commit), err
		}
	}
	return nil, tx.timedOut(ctx)
}

// checkCatchAll refuses a write with which the catch-all of one side outgrows the limit of 0.7, while a program of that release needs it.
func (s *Service) checkCatchAll(ctx context.Context, group string, side *compile.Compiled) error {
	size := side.CatchAllSize()
	if size <= compile.MaxResource || s.cfg.Compiler.Compiled(group).CatchAllSize() > compile.MaxResource {
		return nil
	}
	return s.requireCurrent(ctx, group, fmt.Sprintf("the routes without a host or with a wildcard host would take %d bytes together, more than %d", size, compile.MaxResource))
}
