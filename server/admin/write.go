package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/loader"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// commitTimeout bounds a transaction when the call has no deadline.
const commitTimeout = 10 * time.Second

// transaction is a write to a group, such as a commit, a rollback or a change of its rollout.
type transaction struct {
	group     string // id or name
	requestID string
	dryRun    bool
	// owner is the owner that the request names, which the caller may use; empty for none.
	owner string
	// editsAll is true if the caller is an editor of all groups.
	editsAll bool
	// writer is the release of the caller's command line, or this one for other programs. It is set for commits.
	writer  release.Number
	counted bool // it has been counted against the quota of changes, or is exempt
	// copiesTemplate is set for the first objects of a new group, which the template's quota has admitted.
	copiesTemplate bool
	// slack is compile.Limit.Slack.
	slack uint32
	// command returns the command for the group as it is. It is called for each evaluation.
	command func(g *state.Group) (draft, error)
	// secrets holds the secrets that the transaction needs and the group may not have, by reference.
	secrets map[string]string
	// heldClaims has what the group had for each claim when the transaction looked it up, by reference.
	heldClaims map[string]string
	// documents holds the discovery documents that it has tried to read, by URL, with nil or the error.
	documents map[string]error
	// codeResults holds what loading its code has found, and codeSteps what that has cost.
	codeResults map[loader.Digest]loader.Result
	codeSteps   int
	// keptOwners is what the last evaluation of a rollback's dry run has left to owners.
	keptOwners []*musterv1.KeptOwner
	// keptCredentials counts the objects in which it has kept credentials, and lifted has the guards that it lifts.
	keptCredentials int
	lifted          []*musterv1.Warning
	// seen is the revision of the group that this server had when the call began, and during its rollout, or 0.
	seen, during uint64
	// forward is the request as another server gets it, without the author.
	forward *musterv1.WriteRequest
}

// draft is the command of a transaction before validation.
type draft struct {
	commit   *musterv1.CommitCommand
	warnings []*musterv1.Warning // about its objects
	// kept has a warning for each certificate that a rollback keeps.
	kept resource.Problems
	// staysDeleted has the ssls that an abort does not restore. The command ends with their deletions.
	staysDeleted []resource.Key
	// startRefusal is why the rollout that the command requests cannot start; see checkStart.
	startRefusal *state.RolloutError
	// restores is the revision whose objects a rollback or a revert brings back, or 0.
	restores uint64
	// keyShards has the command record that the group uses key shards.
	keyShards bool
}

// write commits a transaction, or forwards it to the leader, which alone knows the pending
// commits of the group. The answer and the error have display names.
func (s *Service) write(ctx context.Context, tx *transaction) (*musterv1.CommitResponse, error) {
	ctx, cancel := withDeadline(ctx, commitTimeout)
	defer cancel()
	if tx.group == "" {
		return nil, requiredField("group")
	}
	changes := tx.forward.GetCommit().GetChanges()
	if g, err := s.groupOf(tx.group); err == nil {
		tx.seen, tx.during = g.Revision(), g.Rollout().GetId()
	}
	run := s.commit
	if tx.dryRun {
		run = s.dryRun
		s.refreshForCohort(ctx, tx)
	}
	resp, err := run(ctx, tx)
	if !tx.dryRun && errors.Is(err, raftstore.ErrNotLeader) {
		run = s.forward
		if tx.forward.GetRollback() != nil && s.cfg.CheckServers(ctx, release.Current) != nil {
			run = s.commitBesidePrevious
		}
		resp, err = run(ctx, tx)
	}
	names := s.namesWith(tx.group, changes)
	return namedAnswer(names, resp), namedStatus(names, s.blameTimeout(ctx, tx, err))
}

// blameTimeout corrects the error of a transaction that ran out of time although there is a leader.
// The store reports every command that it could not propose in time as ErrNoLeader.
func (s *Service) blameTimeout(ctx context.Context, tx *transaction, err error) error {
	if leader, _, _ := s.cfg.Store.Leader(); leader == "" || ctx.Err() == nil ||
		!errors.Is(err, raftstore.ErrNoLeader) || errors.Is(err, raftstore.ErrUnknown) {
		return err
	}
	return tx.timedOut(ctx)
}

// timedOut is the error of a transaction whose context ended before it was proposed.
func (tx *transaction) timedOut(ctx context.Context) error {
	return fmt.Errorf("group %q: the transaction was not validated and proposed in time, and nothing was changed; "+
		"allow a longer timeout, or split it: %w", tx.group, ctx.Err())
}

// commit validates a transaction on the group as it will be after all pending commits, and
// proposes it without waiting for them. It starts again when one of them fails or another
// server's commit comes first, so callers without an expected revision never see a conflict.
//
// The error is a *raftstore.NotLeaderError when this server does not lead; nothing was
// done then.
func (s *Service) commit(ctx context.Context, tx *transaction) (*musterv1.CommitResponse, error) {
	fresh := false // whether the state is known to be as new as this call
	if _, _, leader := s.cfg.Store.Leader(); leader {
		s.refreshForCohort(ctx, tx)
	}
	for ctx.Err() == nil {
		if _, _, leader := s.cfg.Store.Leader(); !leader {
			return nil, &raftstore.NotLeaderError{}
		}
		if first, known := s.replay(ctx, tx); known {
			return first.Commit, first.Err
		}
		p, err := s.propose(ctx, tx)
		if err != nil {
			return nil, err
		}
		if p.result != nil {
			res, err := p.result()
			var conflict *state.RevisionConflict
			if errors.As(res.Err, &conflict) {
				continue // the group is not what the transaction was validated on
			}
			if err == nil {
				err = res.Err
			}
			if res.EndsWayBack {
				p.warnings = append(p.warnings, wayBackWarning())
			}
			return p.answer(res.Commit), err
		}
		if unknown, ok := errors.AsType[*unknownSecrets](p.invalid); ok {
			if err := s.lookUp(ctx, tx, p.group, unknown); err != nil {
				return nil, err
			}
			continue
		}
		if unread, ok := errors.AsType[*unreadDocuments](p.invalid); ok {
			s.readDocuments(ctx, tx, unread)
			continue
		}
		if unloaded, ok := errors.AsType[*unloadedCode](p.invalid); ok {
			if err := s.loadCode(ctx, tx, unloaded); err != nil {
				return nil, err
			}
			continue
		}
		// Nothing was proposed: the transaction is invalid or changes nothing. That is the
		// answer only if the state it was validated on is committed and new.
		final := fresh
		if p.base != nil {
			final = p.base.wait(ctx)
		} else if !fresh {
			if err := s.cfg.Store.ReadIndex(ctx); err != nil {
				return nil, err
			}
			fresh = true
			now, _ := s.groupOf(tx.group)
			final = now == p.group
		}
		// An earlier attempt of the same request may have been committed meanwhile.
		if _, known := s.replay(ctx, tx); final && !known {
			return p.resp, p.invalid
		}
	}
	return nil, fmt.Errorf("group %q: timed out waiting for other transactions: %w", tx.group, ctx.Err())
}

// proposal is a validated transaction.
type proposal struct {
	*evaluation
	group *state.Group   // what it was validated on; nil when the group does not exist
	base  *pendingCommit // the pending commit that leads to group; nil when group is committed
	// result waits for the outcome and must be called. It is nil when nothing was proposed;
	// resp and invalid are the answer then.
	result  func() (state.Result, error)
	resp    *musterv1.CommitResponse
	invalid error
}

// propose validates a transaction and proposes it if it is valid and changes something. It
// returns an error only when ctx ends.
func (s *Service) propose(ctx context.Context, tx *transaction) (*proposal, error) {
	pipeline, base, err := s.pipelines.begin(ctx, s.groupID(tx.group))
	if err != nil {
		return nil, tx.timedOut(ctx)
	}
	defer pipeline.end()
	p := &proposal{base: base}
	var compiled *compile.Compiled
	if base != nil {
		p.group, compiled = base.group, base.compiled
	} else if p.group, p.invalid = s.groupOf(tx.group); p.invalid != nil {
		return p, nil
	}
	p.evaluation, p.invalid = s.evaluate(ctx, tx, p.group, compiled)
	if ctx.Err() != nil {
		return nil, tx.timedOut(ctx)
	}
	if p.invalid != nil {
		return p, nil
	}
	if p.outcome.Group == p.group {
		for _, c := range p.outcome.Answer.GetChanges() {
			c.Before, c.After = nil, nil
		}
		p.resp = p.answer(p.outcome.Answer)
		return p, nil
	}
	if !tx.counted && !tx.enforces() {
		if p.invalid = s.countChange(p.group.ID()); p.invalid != nil {
			return p, nil
		}
		tx.counted = true
	}
	// The state machine refuses the command on any other content than this.
	p.commit.ExpectedRevision, p.commit.JudgedOn = proto.Uint64(p.group.Revision()), proto.Uint64(p.group.Mark())
	wait := s.cfg.Store.Begin(ctx, p.command)
	pending := pipeline.add(p.outcome.Group, p.compiled)
	p.result = func() (state.Result, error) {
		res, err := wait()
		pending.finish(err == nil && res.Err == nil && !res.Replayed && res.Commit.GetRevision() == pending.group.Revision())
		return res, err
	}
	return p, nil
}

// dryRun validates a transaction on the newest committed state and commits nothing.
func (s *Service) dryRun(ctx context.Context, tx *transaction) (*musterv1.CommitResponse, error) {
	e, err := s.preview(ctx, tx)
	if err != nil {
		return nil, err
	}
	redactAll(e.outcome.Answer.GetChanges())
	return e.answer(e.outcome.Answer), nil
}

// preview evaluates a transaction on the newest committed state, with the secrets and documents that it needs.
func (s *Service) preview(ctx context.Context, tx *transaction) (*evaluation, error) {
	g, err := s.readGroup(ctx, tx.group, false)
	if err != nil {
		return nil, err
	}
	if tx.during = g.Rollout().GetId(); comparesOnly(tx.forward.GetCommit()) {
		g = g.Candidate()
	}
	evaluate := func() (*evaluation, error) {
		turn, _, err := s.dryRuns.begin(ctx, g.ID())
		if err != nil {
			return nil, tx.timedOut(ctx)
		}
		defer turn.end()
		return s.evaluate(ctx, tx, g, nil)
	}
	return s.evaluateWithLookups(ctx, tx, g, evaluate)
}

// evaluateWithLookups repeats an evaluation until the transaction has the secrets, documents and loaded code that it needs.
func (s *Service) evaluateWithLookups(ctx context.Context, tx *transaction, g *state.Group, evaluate func() (*evaluation, error)) (*evaluation, error) {
	for { // a document's URL may be a secret; each step is repeated only for what it has not tried
		e, err := evaluate()
		if unread, ok := errors.AsType[*unreadDocuments](err); ok {
			s.readDocuments(ctx, tx, unread)
		} else if unloaded, ok := errors.AsType[*unloadedCode](err); ok {
			if err := s.loadCode(ctx, tx, unloaded); err != nil {
				return nil, err
			}
		} else if unknown, ok := errors.AsType[*unknownSecrets](err); !ok || ctx.Err() != nil {
			return e, err
		} else if err := s.lookUp(ctx, tx, g, unknown); err != nil {
			return nil, err
		}
	}
}

// replay returns the first answer to a request that is repeated. It comes before validation,
// which could come to another result now.
func (s *Service) replay(ctx context.Context, tx *transaction) (state.Result, bool) {
	if tx.requestID == "" {
		return state.Result{}, false
	}
	cmd := s.command(ctx, tx.requestID)
	cmd.Command = &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: s.groupID(tx.group)}}
	return s.cfg.Store.State().Replay(cmd)
}
