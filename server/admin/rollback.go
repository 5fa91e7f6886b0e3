package admin

import (
	"context"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/rollback"
)

// Rollback implements AdminService.
func (s *Service) Rollback(ctx context.Context, req *musterv1.RollbackRequest) (*musterv1.RollbackResponse, error) {
	tx, err := s.rollbackOf(ctx, req)
	if err == nil {
		err = s.checkRawRestorer(ctx, req.GetGroup(), req.GetOwner(), func(g *state.Group) []state.Change {
			back, _ := g.Changes(g.Revision(), req.GetToRevision()) // the evaluation reports a missing revision
			return back
		})
	}
	if err != nil {
		return nil, namedStatus(s.namesWith(req.GetGroup(), nil), err)
	}
	resp, err := s.write(ctx, tx)
	s.noteCommit(ctx, tx, resp, err)
	if err != nil {
		return nil, toStatus(err)
	}
	answer := &musterv1.RollbackResponse{Revision: resp.GetRevision(), Epoch: resp.GetEpoch(), Changes: resp.GetChanges(), Warnings: resp.GetWarnings()}
	if tx.dryRun {
		answer.KeptOwners, answer.KeptCredentials = tx.keptOwners, uint32(tx.keptCredentials)
		answer.LiftedGuards = namedAnswer(s.namesWith(tx.group, nil), &musterv1.CommitResponse{Changes: resp.GetChanges(), Warnings: tx.lifted}).GetWarnings()
	}
	return answer, nil
}

func (s *Service) rollbackOf(ctx context.Context, req *musterv1.RollbackRequest) (*transaction, error) {
	if req.GetToRevision() == 0 {
		return nil, &invalidError{[]violation{{"to_revision", resource.CodeRequired, "must be 1 or later", "revision 0 is the empty group; to return to it, delete the objects"}}}
	}
	if req.GetExpectedObjects() != nil && req.ExpectedRevision == nil {
		return nil, &invalidError{[]violation{objectsWithoutRevision()}}
	}
	tx := &transaction{
		group: req.GetGroup(), requestID: req.GetRequestId(), dryRun: req.GetDryRun(), owner: req.GetOwner(), editsAll: editsAllGroups(ctx),
		forward: &musterv1.WriteRequest{Write: &musterv1.WriteRequest_Rollback{Rollback: req}},
	}
	tx.command = func(g *state.Group) (draft, error) {
		if err := checkManager(g.Meta(), ""); err != nil && !req.GetDryRun() {
			return draft{}, err
		}
		d := draft{commit: &musterv1.CommitCommand{ExpectedRevision: req.ExpectedRevision, Message: req.GetMessage(), RollbackTo: req.GetToRevision(), Secrets: tx.secrets}}
		d.restores = req.GetToRevision()
		if kept := keepOwned(&d, g, tx.owner); tx.dryRun {
			tx.keptOwners = keptOwners(g, req.GetToRevision(), kept)
		}
		if !req.GetWithCredentials() {
			if err := checkStagedCredentials(g); err != nil {
				return draft{}, err
			}
			tx.keptCredentials = keepCredentials(&d, g)
		}
		revisions := expectedObjects(g, req)
		byObjects := revisions != nil && g.Rollout().GetId() <= req.GetExpectedRevision()
		if byObjects {
			d.commit.ExpectedRevision = nil
		}
		if err := s.keepCertificates(&d, g); err != nil || !byObjects {
			return d, err
		}
		return d, checkRollback(g, d.commit, revisions)
	}
	return tx, nil
}

// keepCertificates completes the draft of a rollback with the certificates that must stay. The state machine has no clock.
func (s *Service) keepCertificates(d *draft, g *state.Group) error {
	plain, err := state.Preview(g, d.commit, "", nil)
	if err != nil {
		return nil //nolint:nilerr // the evaluation reports it, with the fields at fault
	}
	sides := []rollback.Difference{{Before: g.Stable().View(), After: plain.Group.View(), Changes: servedChanges(g, plain)}}
	if g.Rollout() != nil {
		sides = append(sides, rollback.Difference{Before: g.View(), After: plain.Group.View(), Changes: plain.Changes})
	}
	objects, problems := rollback.KeepCertificates(s.cfg.Now(), sides...)
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		return &invalidError{violationsOf(refused, nil)}
	}
	if len(objects) == 0 {
		return nil
	}
	// Of two overrides of an object the first counts, and these were made from the draft's.
	d.commit.RollbackOverrides, d.kept = append(objects, d.commit.GetRollbackOverrides()...), problems
	return nil
}
