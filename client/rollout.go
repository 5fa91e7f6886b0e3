package client

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// rolloutPoll is the interval at which WaitRollout asks for the progress.
const rolloutPoll = 500 * time.Millisecond

// WaitRollout waits until a rollout ends, or ctx does. id is CommitResponse.Rollout, or 0 for the group's newest.
// It fails with ErrReverted if the rollout was reverted or aborted. After a finish, pass the rollout's
// EndedRevision to Wait to know that all data planes have the change.
//
// It returns the last status, which has the reason, also with an error. That is nil if no server has
// responded. progress, if not nil, is called with each status while the rollout runs.
func (c *Client) WaitRollout(ctx context.Context, group string, id uint64, progress func(*musterv1.GetRolloutResponse)) (last *musterv1.GetRolloutResponse, err error) {
	tick := time.NewTicker(rolloutPoll)
	defer tick.Stop()
	for {
		resp, err := musterv1.NewRolloutServiceClient(c).GetRollout(ctx, &musterv1.GetRolloutRequest{Group: group, Id: id})
		switch r := resp.GetRollout(); {
		case err != nil:
			return last, err
		case r == nil:
			return last, typed(ctx, status.Errorf(codes.NotFound, "the history of group %s has no such rollout", group), nil)
		case r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_FINISHED:
			return resp, nil
		case r.GetEndedRevision() != 0:
			return resp, ErrReverted
		}
		last, id = resp, resp.GetRollout().GetId()
		if progress != nil {
			progress(resp)
		}
		select {
		case <-ctx.Done():
			return last, typed(ctx, status.FromContextError(ctx.Err()).Err(), nil)
		case <-tick.C:
		}
	}
}
