package client

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// errBreak ends the stream of a Watch whose loop was left.
var errBreak = errors.New("the loop has ended")

// Watch yields the summaries of all groups that the caller may see, sorted by ID: at once, and again when
// one changes. Changes within a second are combined. The summaries are shared between iterations and must
// not be modified.
//
// When the server fails or loses its leader, the watch continues at the next one, which may be a moment
// behind. While no server can serve it, it yields ErrUnavailable every few seconds and keeps trying. Any
// other error is the last value, such as ErrDenied. It ends without
// an error when ctx does.
func (c *Client) Watch(ctx context.Context) iter.Seq2[[]*musterv1.GroupSummary, error] {
	return func(yield func([]*musterv1.GroupSummary, error) bool) {
		for {
			err := c.watch(ctx, func(all []*musterv1.GroupSummary) bool { return yield(all, nil) })
			switch {
			case ctx.Err() != nil, errors.Is(err, errBreak):
				return
			case err == nil: // the server has ended the stream
			case !yield(nil, err), !errors.Is(err, ErrUnavailable):
				return
			}
			if !sleep.For(ctx, time.Second) {
				return
			}
		}
	}
}

// watch passes each new state to emit, until that returns false or the servers fail.
func (c *Client) watch(ctx context.Context, emit func([]*musterv1.GroupSummary) bool) error {
	open := func(ctx context.Context) (grpc.ServerStreamingClient[musterv1.WatchGroupSummariesResponse], error) {
		return musterv1.NewFleetServiceClient(c.conn).WatchGroupSummaries(ctx, &musterv1.WatchGroupSummariesRequest{})
	}
	groups := map[string]*musterv1.GroupSummary{}
	return typed(ctx, failover.Receive(ctx, c.conn, open, func(resp *musterv1.WatchGroupSummariesResponse) error {
		switch {
		case !resp.GetHasLeader():
			return noLeader()
		case resp.GetInitial():
			clear(groups)
		case len(resp.GetSummaries())+len(resp.GetRemoved()) == 0:
			return nil // a heartbeat
		}
		for _, id := range resp.GetRemoved() {
			delete(groups, id)
		}
		for _, s := range resp.GetSummaries() {
			groups[s.GetGroup().GetId()] = s
		}
		all := make([]*musterv1.GroupSummary, 0, len(groups))
		for _, id := range slices.Sorted(maps.Keys(groups)) {
			all = append(all, groups[id])
		}
		if !emit(all) {
			return errBreak
		}
		return nil
	}), nil)
}

// noLeader is the error of a server that may be cut off from a majority that goes on without it.
func noLeader() error {
	st := status.New(codes.Unavailable, "the server has no leader")
	if detailed, err := st.WithDetails(&errdetails.ErrorInfo{Reason: "NO_LEADER", Domain: "muster"}); err == nil {
		st = detailed
	}
	return st.Err()
}
