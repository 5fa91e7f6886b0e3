package client_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func describe(groups []*musterv1.GroupSummary) string {
	var all []string
	for _, g := range groups {
		all = append(all, fmt.Sprintf("%s@%d", g.GetGroup().GetId(), g.GetGroup().GetRevision()))
	}
	return fmt.Sprint(all)
}

func TestWatch_FollowsGroupsThroughAFailover(t *testing.T) {
	t.Parallel()
	all := startThree(t)
	others := dial(t, all[1].addr, all[2].addr)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	next, stop := iter.Pull2(dial(t, all[0].addr, all[1].addr, all[2].addr).Watch(ctx))
	defer stop()
	await := func(want string) {
		t.Helper()
		for {
			groups, err, ok := next()
			if !ok || (err != nil && !errors.Is(err, client.ErrUnavailable)) {
				t.Fatalf("the watch ended before %s: %v", want, err)
			}
			if describe(groups) == want {
				return
			}
		}
	}
	remove := func(id string) {
		patiently(t, func() (*musterv1.DeleteGroupResponse, error) {
			return musterv1.NewAdminServiceClient(others).DeleteGroup(ctx, &musterv1.DeleteGroupRequest{Group: id, RequestId: id})
		})
	}
	await("[edge@0]")
	createGroup(t, others, "a")
	createGroup(t, others, "b")
	await("[a@0 b@0 edge@0]")
	remove("a")
	await("[b@0 edge@0]")

	_ = all[0].stop() // the cleanup reports the error
	remove("b")       // while the watch is not connected
	patiently(t, func() (*musterv1.CommitResponse, error) {
		return others.Apply(ctx, "edge", objects(t, "consumers: [{username: a}]"), client.Options{})
	})
	await("[edge@1]")
}

type summaryStream = grpc.ServerStreamingServer[musterv1.WatchGroupSummariesResponse]

// scriptedFleet serves each watch with a function.
type scriptedFleet struct {
	musterv1.UnimplementedFleetServiceServer
	watch func(summaryStream) error
}

func (f *scriptedFleet) WatchGroupSummaries(_ *musterv1.WatchGroupSummariesRequest, stream summaryStream) error {
	return f.watch(stream)
}

func startFleet(t *testing.T, watch func(summaryStream) error) string {
	ln, srv := listen(t), grpc.NewServer()
	musterv1.RegisterFleetServiceServer(srv, &scriptedFleet{watch: watch})
	serve(t, ln, srv)
	return ln.Addr().String()
}

func sendGroup(stream summaryStream, revision uint64, hasLeader bool) {
	_ = stream.Send(&musterv1.WatchGroupSummariesResponse{ // fails only if the client has left
		Initial: true, HasLeader: hasLeader, Summaries: []*musterv1.GroupSummary{{Group: &musterv1.Group{Id: "edge", Revision: revision}}},
	})
}

func TestWatch_LeavesAServerWithoutALeader(t *testing.T) {
	t.Parallel()
	at := func(revision uint64, hasLeader bool) string {
		return startFleet(t, func(stream summaryStream) error {
			sendGroup(stream, revision, hasLeader)
			<-stream.Context().Done()
			return nil
		})
	}
	for groups, err := range dial(t, at(1, false), at(2, true)).Watch(t.Context()) {
		if errors.Is(err, client.ErrUnavailable) {
			continue
		}
		if describe(groups) != "[edge@2]" {
			t.Errorf("%s, %v", describe(groups), err)
		}
		return
	}
	t.Error("the watch ended")
}

// A server that knew the deadline could fail the stream a moment before the client's context ends.
func TestWatch_EndsWithoutAnErrorAtItsDeadline(t *testing.T) {
	t.Parallel()
	c := dial(t, startFleet(t, func(stream summaryStream) error {
		if _, told := stream.Context().Deadline(); told {
			return status.Error(codes.DeadlineExceeded, "the server's clock is faster")
		}
		sendGroup(stream, 1, true)
		<-stream.Context().Done()
		return stream.Context().Err()
	}))
	for _, timeout := range []time.Duration{0, time.Millisecond, 200 * time.Millisecond} {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		for _, err := range c.Watch(ctx) {
			if err != nil {
				t.Errorf("after %s: %v", timeout, err)
			}
		}
		if ctx.Err() == nil {
			t.Errorf("the watch ended before %s", timeout)
		}
		cancel()
	}
}

// An outage is reported and survived. An expired token is replaced, but a refusal of the new one is final.
func TestWatch_Errors(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	var up atomic.Bool
	var served atomic.Uint64
	addr := startFleet(t, func(stream summaryStream) error {
		if !up.Load() {
			return status.Error(codes.Unavailable, "starting")
		}
		if n := served.Add(1); n <= 2 {
			sendGroup(stream, n, true)
		}
		return status.Error(codes.Unauthenticated, "the token has expired")
	})
	var got []string
	for groups, err := range dial(t, addr).Watch(t.Context()) {
		up.Store(true)
		got = append(got, fmt.Sprint(describe(groups), " ", status.Code(err)))
	}
	if want := "[[] Unavailable [edge@1] OK [edge@2] OK [] Unauthenticated]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
