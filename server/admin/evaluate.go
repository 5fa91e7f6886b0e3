package admin

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/rollback"
)

// errLeavesShards ends the stages of a transaction after which the group's API keys would not be in shards any more.
var errLeavesShards = errors.New("the group would stop using key shards")

// evaluation is a transaction applied to a group. The stages of evaluate fill it in.
type evaluation struct {
	draft
	tx       *transaction
	before   *state.Group
	command  *musterv1.Command // holds draft.commit
	outcome  state.Outcome
	compiled *compile.Compiled // what outcome.Group compiles to; nil if unknown
}

// evaluate validates a transaction on a group. base is what the group compiles to, if that is known.
// Envoy can crash when a group stops using key shards, so a transaction with that effect is
// validated a second time, with a command that keeps the shards.
func (s *Service) evaluate(ctx context.Context, tx *transaction, g *state.Group, base *compile.Compiled) (*evaluation, error) {
	e, err := s.runStages(ctx, tx, g, base, false)
	if errors.Is(err, errLeavesShards) {
		return s.runStages(ctx, tx, g, base, true)
	}
	if invalid, ok := errors.AsType[*invalidError](err); ok {
		suggestIDs(invalid.violations, g.View(), s.byName(g), tx.forward.GetCommit().GetChanges())
	}
	return e, err
}

// runStages stops at the first stage that refuses the transaction.
func (s *Service) runStages(ctx context.Context, tx *transaction, g *state.Group, base *compile.Compiled, keyShards bool) (_ *evaluation, err error) {
	e := &evaluation{tx: tx, before: g}
	defer func() { e.useKeyPaths(err) }()
	if err := s.buildCommand(ctx, e, keyShards); err != nil {
		return nil, err
	}
	if err = e.applyCommand(); err == nil {
		err = e.checkStart()
	}
	back := tx.forward.GetRollback()
	if err != nil {
		if back != nil && tx.keptCredentials > 0 {
			hintAtCredentials(err)
		}
		return nil, e.withUrgent(err)
	}
	if deletesSecrets(e.commit) || e.onlyTransition() {
		return e, nil
	}
	if err := e.checkTemplate(); err != nil {
		return nil, err
	}
	if err := s.checkOwners(e); err != nil {
		return nil, err
	}
	if err := s.checkAdditions(ctx, e.outcome); err != nil {
		return nil, err
	}
	if err := s.checkClaims(e); err != nil {
		return nil, err
	}
	if aborts(e.commit) {
		err = s.checkAbort(ctx, e)
	} else {
		e.compiled, err = s.checkChanges(ctx, e, base, g, e.outcome)
	}
	if err != nil {
		return nil, err
	}
	if err := s.checkCatchAll(ctx, g.ID(), e.compiled); err != nil {
		return nil, err
	}
	if err := s.checkStable(ctx, e); err != nil {
		return nil, err
	}
	if err := s.checkOwnedGuards(e); err != nil {
		return nil, err
	}
	if err := s.checkUpgrade(ctx, e); err != nil {
		return nil, err
	}
	if back != nil {
		if err := s.checkLifted(e, back); err != nil {
			return nil, err
		}
	} else if tx.forward.GetCommit().GetManager() == "" { // a controller shows them to nobody
		e.warnings = append(e.warnings, s.guardWarnings(e)...)
	}
	e.warnings = slices.Concat(e.warnings, s.certificateWarnings(e), e.claimWarnings())
	e.warnings = append(e.warnings, asWarnings(e.kept, nil)...)
	if back.GetWithCredentials() {
		e.warnings = append(e.warnings, asWarnings(rollback.Restored(servedChanges(g, e.outcome), e.kept), nil)...)
	}
	if req := tx.forward.GetCommit(); req != nil {
		e.warnings = append(e.warnings, rolloutWarnings(g, req, e.outcome)...)
	}
	e.warnings = append(slices.DeleteFunc(e.warnings, assumesUnread), s.openIDWarnings(tx, e.outcome.Group.View(), e.commit.GetChanges())...)
	return e, nil
}

// guardWarnings names the objects that lose a guard. With an abort, that is against the side that most data planes serve.
func (s *Service) guardWarnings(e *evaluation) []*musterv1.Warning {
	d := impact.Difference{Before: e.before.View(), After: e.outcome.Group.View(), Changes: servedChanges(e.before, e.outcome), Find: s.routesAfter(e)}
	if e.outcome.Group.Rollout() == nil {
		d.Before = e.before.Stable().View()
	}
	lost := d.LostGuards()
	if e.outcome.Answer.GetRollout() != 0 { // a start visits all objects anyway, and only keyless requests would show it
		lost = append(lost, d.Bypasses()...)
	}
	return asWarnings(lost, e.commit.GetChanges())
}

// servedChanges returns the changes of an outcome; if it ends a rollout, those of the side that most data planes serve.
func servedChanges(before *state.Group, after state.Outcome) []state.Change {
	if before.Rollout() != nil && after.Group.Rollout() == nil {
		return after.Group.StableChanges(before)
	}
	return after.Changes
}

// asWarnings returns problems as warnings with paths in a request's changes.
func asWarnings(problems resource.Problems, changes []*musterv1.Change) (warnings []*musterv1.Warning) {
	if len(problems) == 0 {
		return nil
	}
	for _, v := range violationsOf(problems, changes) {
		warnings = append(warnings, &musterv1.Warning{Field: v.field, Message: v.message, Hint: v.hint})
	}
	return warnings
}

// buildCommand sets the draft and the command.
func (s *Service) buildCommand(ctx context.Context, e *evaluation, keyShards bool) (err error) {
	e.tx.dropStaleClaims(e.before)
	if e.draft, err = e.tx.command(e.before); err != nil {
		return err
	}
	e.commit.Group, e.commit.Secrets, e.commit.KeyShards = e.before.ID(), e.tx.secrets, keyShards || e.keyShards
	s.completeAbort(&e.draft, e.before)
	if !e.tx.dryRun {
		e.commit.Mark = 1 + rand.Uint64N(math.MaxUint64)
	}
	e.command = s.command(ctx, e.tx.requestID)
	e.command.Command = &musterv1.Command_Commit{Commit: e.commit}
	return nil
}

// applyCommand sets the outcome that the state machine would reach, or returns its refusal.
func (e *evaluation) applyCommand() (err error) {
	e.outcome, err = state.Preview(e.before, e.commit, e.command.GetAuthor(), e.command.GetTime())
	if problems, ok := errors.AsType[resource.Problems](err); ok {
		return e.refuse(problems)
	}
	return err
}

// deletesSecrets reports whether a command deletes secrets. No check may keep a deleted secret in use;
// the compiler closes the objects that need it.
func deletesSecrets(commit *musterv1.CommitCommand) bool { return len(commit.GetDeletedSecrets()) > 0 }

// checkChanges validates the changes that lead from before to after, and adds the compiler's warnings. base
// and the result are what before and after compile to; nil if unknown.
func (s *Service) checkChanges(ctx context.Context, e *evaluation, base *compile.Compiled, before *state.Group, after state.Outcome) (*compile.Compiled, error) {
	if len(after.Changes) == 0 {
		return base, nil
	}
	// The two groups differ only for an abort, which may keep the size of either side.
	if err := s.checkRoom(before, after.Group); err != nil && s.checkRoom(e.before, after.Group) != nil && !e.tx.enforces() {
		return nil, err
	}
	if err := s.checkRawResources(e, after.Changes); err != nil {
		return nil, err
	}
	for _, c := range after.Changes {
		if err := s.checkNewCode(before.ID(), resourceOf(c.After), resourceOf(c.Before)); err != nil {
			return nil, err
		}
	}
	if err := s.checkDocuments(e.tx, after); err != nil {
		return nil, err
	}
	compiled, problems, err := s.trial(ctx, e, base, before, after)
	if err != nil {
		return nil, err
	}
	if compiled == nil {
		return nil, e.refuse(problems)
	}
	if compiled.LeftShards() && !e.commit.GetKeyShards() {
		return nil, errLeavesShards
	}
	e.keepKeyShards(compiled)
	if len(problems) == 0 {
		hasClients := s.cfg.Fleet.HasGRPCClients(before.ID())
		proxyless := compiled.ProxylessWarnings(ctx, after.Group.View(), compile.ProxylessChanges(after.Changes, hasClients), hasClients)
		warnings := withoutSecrets(after.Group.View(), slices.Concat(compiled.Warnings(), proxyless))
		e.warnings = append(e.warnings, asWarnings(warnings, e.commit.GetChanges())...)
	}
	return compiled, e.refuse(problems)
}

// keepKeyShards has the command record that the group uses key shards, so that it keeps them through a restore or a
// deleted secret. That changes nothing in compiled, so the outcome stays valid. It waits for the end of a rollout, whose
// stable side may have no shards.
func (e *evaluation) keepKeyShards(compiled *compile.Compiled) {
	g := e.outcome.Group
	if compiled.HasKeyShards() && !g.View().KeyShards() && g.Rollout() == nil {
		e.commit.KeyShards = true
	}
}

// trial checks the secrets, references and code of the changed objects, and then compiles them within the group's
// limit on the compiled size.
func (s *Service) trial(ctx context.Context, e *evaluation, base *compile.Compiled, before *state.Group, after state.Outcome) (*compile.Compiled, resource.Problems, error) {
	if onlyLearns(e.commit) {
		if err := checkRenewals(after.Changes, s.cfg.Now()); err != nil {
			return nil, nil, err
		}
	}
	problems, err := s.checkSecrets(after.Group, after.Changes, onlyLearns(e.commit))
	if err != nil {
		return nil, nil, err
	}
	if e.commit.GetRollbackTo() == 0 { // a return to earlier content must always be possible
		problems = append(problems, checkSplits(after.Group.View(), after.Changes)...)
	}
	if problems = append(problems, s.checkReferences(after.Group.View(), after.Changes)...); len(problems) > 0 {
		return nil, withoutSecrets(after.Group.View(), problems), nil // the compiler would repeat them
	}
	if problems, err = s.checkCode(e, before.View(), after.Group.View(), after.Changes); err != nil {
		return nil, nil, err
	}
	problems, warnings := withoutSecrets(after.Group.View(), problems).Warnings()
	if len(problems) > 0 {
		return nil, problems, nil
	}
	if after.Group == e.outcome.Group { // and not again for the stable side
		e.warnings = append(e.warnings, asWarnings(warnings, e.commit.GetChanges())...)
	}
	limit := compile.Limit{Bytes: s.quotaOf(before.ID()).GetCompiledBytes(), Slack: e.tx.slack}
	if e.tx.enforces() {
		limit.Slack = policySlack
	}
	compiled, problems, err := s.cfg.Compiler.Trial(ctx, limit, base, before, after.Group, after.Changes)
	if size, ok := errors.AsType[*compile.SizeError](err); ok {
		return nil, nil, sizeRefusal(before.ID(), size)
	} else if err != nil {
		return nil, nil, e.tx.timedOut(ctx)
	}
	if err := checkDiscovered(before, base, compiled); err != nil && !e.tx.enforces() {
		return nil, nil, err
	}
	if compiled != nil && len(problems) == 0 && e.refusesBypasses() {
		for _, p := range compiled.Warnings() {
			if overlap.IsBypass(p) {
				problems = append(problems, p)
			}
		}
	}
	s.addHostHints(after.Group.View(), problems)
	return compiled, withoutSecrets(after.Group.View(), problems), nil
}

// refusesBypasses reports whether the transaction must not let requests avoid a guard by a tie of routes. A return to
// earlier content must always be possible, and nobody could correct what a controller writes.
func (e *evaluation) refusesBypasses() bool {
	req := e.tx.forward.GetCommit()
	return req != nil && req.GetManager() == ""
}

// refuse returns problems as an error with paths in the request; nil if there are none.
func (e *evaluation) refuse(problems resource.Problems) error {
	if len(problems) == 0 {
		return nil
	}
	return &invalidError{violationsOf(problems, e.commit.GetChanges())}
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
