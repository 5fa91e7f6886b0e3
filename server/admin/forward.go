package admin

import (
	"context"
	"errors"
	"fmt"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server/auth"
)

// forward has the leader commit a transaction for the caller.
func (s *Service) forward(ctx context.Context, tx *transaction) (*musterv1.CommitResponse, error) {
	req := proto.CloneOf(tx.forward)
	req.Author, req.EditsAllGroups, req.AuthorRelease = author(ctx), editsAllGroups(ctx), uint32(tx.writer)
	answer, err := s.cfg.Forward(ctx, tx.requestID != "", req)
	if err != nil || answer.GetStatus() == nil {
		return answer.GetCommit(), err
	}
	st := &spb.Status{}
	if err := proto.Unmarshal(answer.GetStatus(), st); err != nil {
		return nil, fmt.Errorf("the leader's response: %w", err)
	}
	return nil, status.FromProto(st).Err()
}

// CommitForwarded commits a transaction that another server forwards, which authorised the
// caller. The error is a *raftstore.NotLeaderError when this server does not lead; nothing
// was done then.
func (s *Service) CommitForwarded(ctx context.Context, req *musterv1.WriteRequest) (*musterv1.WriteResponse, error) {
	caller := auth.Identity{Name: req.GetAuthor()}
	if req.GetEditsAllGroups() {
		caller.Role = auth.RoleEditor
	}
	ctx, cancel := withDeadline(auth.WithIdentity(ctx, caller), commitTimeout)
	defer cancel()
	var tx *transaction
	var err error
	switch w := req.GetWrite().(type) {
	case *musterv1.WriteRequest_Commit:
		tx, err = s.commitOf(ctx, w.Commit)
	case *musterv1.WriteRequest_Revert:
		tx = s.revertOf(ctx, w.Revert)
	case *musterv1.WriteRequest_SetLevel:
		tx, err = forwardedRaise(ctx, w.SetLevel)
	case *musterv1.WriteRequest_ChangeRollout:
		tx, err = changeRolloutOf(w.ChangeRollout)
	case *musterv1.WriteRequest_Rollback:
		tx, err = s.rollbackOf(ctx, w.Rollback)
	default:
		return nil, errors.New("unknown kind of write")
	}
	var resp *musterv1.CommitResponse
	if err == nil {
		tx.writer = release.Number(req.GetAuthorRelease())
		resp, err = s.commit(ctx, tx)
		err = s.blameTimeout(ctx, tx, err)
	}
	if errors.Is(err, raftstore.ErrNotLeader) {
		return nil, err
	}
	if err == nil {
		return &musterv1.WriteResponse{Outcome: &musterv1.WriteResponse_Commit{Commit: resp}}, nil
	}
	st, err := proto.Marshal(status.Convert(toStatus(err)).Proto())
	return &musterv1.WriteResponse{Outcome: &musterv1.WriteResponse_Status{Status: st}}, err
}
