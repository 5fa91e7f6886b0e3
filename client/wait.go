package client

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Wait waits until the group's data planes have acknowledged a revision, or ctx ends. By default that is
// the current revision, and all connected data planes, of which there must be one. If a server fails, the
// wait continues at the next, once as many data planes are connected as it needed before. It fails with
// ErrUnavailable if no server is left, and with ErrRefused when all data planes have responded and waiting
// longer would not help.
//
// Success covers this revision's changes at connected data planes. The status counts those that are Offline, and
// in AckedRefusing those that still refuse an earlier change. Data planes acknowledge their own side of a
// revision that starts a rollout; see WaitRollout.
//
// It returns the last status, which lists the missing data planes, also with an error. That is nil if no
// server has responded. progress, if not nil, is called with each status while the wait goes on.
func (c *Client) Wait(ctx context.Context, req *musterv1.WaitRequest, progress func(*musterv1.WaitResponse)) (last *musterv1.WaitResponse, err error) {
	pinned := &musterv1.WaitRequest{}
	proto.Merge(pinned, req)
	end := time.Now().Add(req.GetTimeout().AsDuration())
	open := func(ctx context.Context) (grpc.ServerStreamingClient[musterv1.WaitResponse], error) {
		if last != nil { // a server that has just started would not wait for those that have yet to reconnect
			needed := (last.GetConnected()*cmp.Or(req.GetAckedPercent(), 100) + 99) / 100
			if needed > pinned.GetMinDataPlanes() {
				pinned.MinDataPlanes = &needed
			}
		}
		if pinned.Timeout != nil {
			pinned.Timeout = durationpb.New(time.Until(end))
		}
		return musterv1.NewFleetServiceClient(c.conn).Wait(ctx, pinned)
	}
	err = failover.Receive(ctx, c.conn, open, func(resp *musterv1.WaitResponse) error {
		last = resp
		pinned.Revision = resp.GetRevision() // "the current revision" is the one at the beginning
		if resp.GetDone() {
			return nil
		}
		enough := resp.GetConnected() >= resp.GetMinDataPlanes()
		if n := resp.GetRefused(); n > 0 && resp.GetAcked()+n == resp.GetConnected() && enough {
			return ErrRefused
		}
		if progress != nil {
			progress(resp)
		}
		return nil
	})
	return last, typed(ctx, err, nil)
}
