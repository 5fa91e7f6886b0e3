package admin

import (
	"context"
	"errors"
	"io"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/fleet"
)

// Commit implements AdminService.
func (s *Service) Commit(ctx context.Context, req *musterv1.CommitRequest) (*musterv1.CommitResponse, error) {
	if err := s.keepWidePriorities(ctx, req); err != nil {
		return nil, toStatus(err)
	}
	tx, err := s.commitOf(ctx, req)
	if err == nil {
		err = s.checkWriter(ctx, req)
	}
	if plan := req.GetRollout(); err == nil && req.GetNow() && plan != "" && plan != noRollout {
		err = &state.InvalidError{Field: "now", Reason: "cannot be combined with a rollout plan"}
	}
	if err != nil {
		return nil, namedStatus(s.namesWith(req.GetGroup(), req.GetChanges()), err)
	}
	resp, err := s.write(ctx, tx)
	s.noteCommit(ctx, tx, resp, err)
	return resp, toStatus(err)
}

// CommitInParts implements AdminService.
func (s *Service) CommitInParts(stream musterv1.AdminService_CommitInPartsServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	req := first.GetPart()
	if req == nil {
		return toStatus(requiredField("part"))
	}
	for size := proto.Size(req); size <= MaxTransaction && len(req.Changes) <= MaxChanges; { // Commit refuses more
		next, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		req.Changes = append(req.Changes, next.GetPart().GetChanges()...)
		size += proto.Size(next)
	}
	resp, err := s.Commit(stream.Context(), req)
	if err != nil {
		return err
	}
	return stream.SendAndClose(&musterv1.CommitInPartsResponse{Commit: resp})
}

// commitOf checks the shape of a request and returns its transaction.
func (s *Service) commitOf(ctx context.Context, req *musterv1.CommitRequest) (*transaction, error) {
	if err := checkShape(req); err != nil {
		return nil, err
	}
	by := author(ctx)
	tx := &transaction{
		group: req.GetGroup(), requestID: req.GetRequestId(), dryRun: req.GetDryRun(), owner: req.GetOwner(), editsAll: editsAllGroups(ctx),
		writer:  cliRelease(ctx),
		forward: &musterv1.WriteRequest{Write: &musterv1.WriteRequest_Commit{Commit: req}},
	}
	tx.command = func(g *state.Group) (draft, error) {
		if err := checkManager(g.Meta(), req.GetManager()); err != nil && !req.GetDryRun() && !tx.enforces() {
			return draft{}, err
		}
		if err := checkPreconditions(g, req.GetPreconditions()); err != nil {
			return draft{}, err
		}
		if err := tx.checkNamedOwner(g, req); err != nil {
			return draft{}, err
		}
		changes, warnings, err := s.prepareObjects(g, tx.owner, req.GetChanges())
		if err != nil {
			return draft{}, err
		}
		recordNesting(g, changes, tx.writer)
		expected, err := expectedRevision(g, req, changes)
		if err != nil {
			return draft{}, err
		}
		d := draft{warnings: warnings, commit: &musterv1.CommitCommand{ExpectedRevision: expected, Message: req.GetMessage(), Changes: changes, SeriesBase: req.GetSeriesBase()}}
		base := g
		if req.GetNow() { // it aborts the rollout
			base = g.Stable()
		}
		if err := s.fillModules(tx, &d, g.ID(), base.View()); err != nil {
			return draft{}, err
		}
		if err := s.stage(&d, g, req, by); err != nil {
			return draft{}, err
		}
		planes := func() []*musterv1.DataPlane { return s.planesOf(g, fleet.ListOptions{}) }
		d.warnings = append(d.warnings, withdrawalWarnings(g, d.commit.GetChanges(), planes)...)
		return d, nil
	}
	return tx, nil
}

// redactAll masks the secrets in a diff. It replaces the bodies, which the store shares.
func redactAll(changes []*musterv1.ResourceChange) {
	for _, c := range changes {
		c.Before, c.After = resource.RedactChange(c.GetBefore(), c.GetAfter())
	}
}
