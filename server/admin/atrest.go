package admin

import (
	"context"
	"fmt"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server/auth"
)

// RotateAtRestKey implements ClusterService. A failure on one server does not stop the others.
func (s *Service) RotateAtRestKey(ctx context.Context, req *musterv1.RotateAtRestKeyRequest) (*musterv1.RotateAtRestKeyResponse, error) {
	cluster := s.cfg.Cluster
	ids := cluster.Members()
	if len(ids) == 0 {
		return nil, toStatus(raftstore.ErrNotReady)
	}
	for _, id := range req.GetIds() {
		if !slices.Contains(ids, id) {
			return nil, toStatus(fmt.Errorf("server %.128q: %w", id, raftstore.ErrNotMember))
		}
	}
	if len(req.GetIds()) > 0 {
		ids = slices.DeleteFunc(ids, func(id string) bool { return !slices.Contains(req.GetIds(), id) })
	}
	slices.Sort(ids)
	ctx, cancel := withDeadline(ctx, transferTimeout)
	defer cancel()
	auth.Note(ctx, "action", "rotate at-rest keys", "ids", ids)
	resp := &musterv1.RotateAtRestKeyResponse{}
	for _, id := range ids {
		key, changed, err := cluster.RotateAtRestKey(ctx, id)
		one := &musterv1.AtRestKeyRotation{Id: id, Key: key, Changed: changed}
		if err != nil {
			one.Error = err.Error()
		}
		resp.Servers = append(resp.Servers, one)
	}
	return resp, nil
}
