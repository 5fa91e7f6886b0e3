package admin

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// evaluation is what a valid transaction makes of a group.
type evaluation struct {
	command  *musterv1.Command
	warnings []*musterv1.Warning
	outcome  state.Outcome
	compiled *compile.Compiled // what the group compiles to then
}

// evaluate validates a transaction on a group: its objects, the references between objects,
// and a trial compilation. compiled is what the group compiles to, if that is known.
func (s *Service) evaluate(ctx context.Context, tx *transaction, g *state.Group, compiled *compile.Compiled) (*evaluation, error) {
	commit, warnings, err := tx.command(g)
	if err != nil {
		return nil, err
	}
	commit.Group, commit.Secrets, commit.KeyShards = g.ID(), tx.secrets, tx.keyShards
	if !tx.dryRun {
		commit.Mark = 1 + rand.Uint64N(math.MaxUint64)
	}
	e := &evaluation{command: s.command(ctx, tx.requestID), warnings: warnings, compiled: compiled}
	e.command.Command = &musterv1.Command_Commit{Commit: commit}
	if err := s.checkSizeForServers(ctx, e.command); err != nil {
		return nil, err
	}
	e.outcome, err = state.Preview(g, commit, e.command.GetAuthor(), e.command.GetTime())
	var problems resource.Problems
	if err != nil && !errors.As(err, &problems) {
		return nil, err
	}
	if e.outcome.Answer.GetRollout() != 0 && tx.startRefusal != nil {
		return nil, tx.startRefusal
	}
	if err == nil {
		problems = checkGroupLevel(g.View().Level(), e.outcome.Group.View().Level(), e.outcome)
	}
	if err == nil && (len(commit.GetDeletedSecrets()) > 0 || onlyTransition(commit)) {
		e.compiled = nil
		return e, nil // nothing may keep a deleted secret in use; the compiler closes what needs it
	}
	if commit.GetLevel() != 0 {
		e.compiled = nil // the publisher compiles the whole group again
	}
	before, own, base := g, e.outcome, compiled
	if err == nil && commit.GetRollout().GetAction() == musterv1.RolloutAction_ROLLOUT_ACTION_ABORT {
		before, own, base = g.Stable(), beyondAbort(g, e.outcome), nil
		defer func() { e.compiled = nil }() // it lacks the restored objects' new entries
	}
	if len(problems) == 0 && len(own.Changes) > 0 {
		// An abort may keep the size of either side.
		if err := s.checkRoom(before, own.Group); err != nil && s.checkRoom(g, own.Group) != nil {
			return nil, err
		}
		if err := s.checkRawResources(g.ID(), own.Changes); err != nil {
			return nil, err
		}
		if err := s.checkDocuments(tx, own); err != nil {
			return nil, err
		}
		if problems, err = s.checkSecrets(own.Group, own.Changes, onlyLearns(commit)); err != nil {
			return nil, err
		}
		problems = append(problems, s.checkReferences(own.Group.View(), own.Changes)...)
		if len(problems) == 0 { // else the compiler would repeat them
			if e.compiled, problems, err = s.trial(ctx, tx, base, before, own); err != nil {
				return nil, err
			}
			if e.compiled != nil {
				if e.compiled.LeftShards() && g.View().Level() >= level.Fourth && !tx.keyShards {
					tx.keyShards = true // Envoy can crash when a group stops using shards
					defer func() { tx.keyShards = false }()
					return s.evaluate(ctx, tx, g, compiled)
				}
				for _, v := range violationsOf(e.compiled.Warnings(), commit.GetChanges()) {
					e.warnings = append(e.warnings, &musterv1.Warning{Field: v.field, Message: v.message, Hint: v.hint})
				}
			}
		}
	}
	if len(problems) == 0 {
		if problems, err = s.checkStable(ctx, tx, g, e.outcome.Group, onlyLearns(commit)); err != nil {
			return nil, err
		}
	}
	if len(problems) > 0 {
		return nil, &invalidError{violationsOf(problems, commit.GetChanges())}
	}
	if req := tx.forward.GetCommit(); req != nil {
		e.warnings = append(e.warnings, rolloutWarnings(g, req, e.outcome)...)
	}
	e.warnings = append(e.warnings, s.openIDWarnings(tx, e.outcome.Group.View(), commit.GetChanges())...)
	return e, nil
}

// trial compiles the outcome of a transaction within the group's limit on the compiled size.
func (s *Service) trial(ctx context.Context, tx *transaction, base *compile.Compiled, before *state.Group, after state.Outcome) (*compile.Compiled, resource.Problems, error) {
	limit := compile.Limit{Bytes: s.quotaOf(before.ID()).GetCompiledBytes(), Slack: tx.slack}
	compiled, problems, err := s.backend.trial(ctx, limit, base, before, after.Group, after.Changes)
	var size *compile.SizeError
	switch {
	case errors.As(err, &size):
		return nil, nil, sizeRefusal(before.ID(), size)
	case err != nil:
		return nil, nil, tx.timedOut(ctx)
	}
	return compiled, problems, nil
}

// answer adds the warnings to an answer, which the store may share.
func (e *evaluation) answer(resp *musterv1.CommitResponse) *musterv1.CommitResponse {
	if len(e.warnings) == 0 || resp == nil {
		return resp
	}
	resp = proto.CloneOf(resp)
	resp.Warnings = e.warnings
	return resp
}
