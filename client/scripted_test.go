package client_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/ports"
)

// scriptedAdmin is a server of a release, whose calls return the errors of functions.
type scriptedAdmin struct {
	musterv1.UnimplementedAdminServiceServer
	release     release.Number
	info, write func() error
}

func (a *scriptedAdmin) GetServerInfo(context.Context, *musterv1.GetServerInfoRequest) (*musterv1.GetServerInfoResponse, error) {
	return &musterv1.GetServerInfoResponse{Level: uint32(a.release)}, a.info()
}

func (a *scriptedAdmin) Commit(context.Context, *musterv1.CommitRequest) (*musterv1.CommitResponse, error) {
	return &musterv1.CommitResponse{}, a.write()
}

func (a *scriptedAdmin) Rollback(context.Context, *musterv1.RollbackRequest) (*musterv1.RollbackResponse, error) {
	return &musterv1.RollbackResponse{}, a.write()
}

func startAdmin(t *testing.T, a *scriptedAdmin) string {
	ln, srv := listen(t), grpc.NewServer()
	musterv1.RegisterAdminServiceServer(srv, a)
	serve(t, ln, srv)
	return ln.Addr().String()
}

// inTurn returns a function that returns the errors in turn, and then always the last.
func inTurn(errs ...error) func() error {
	var calls atomic.Int64
	return func() error { return errs[min(int(calls.Add(1)), len(errs))-1] }
}

func withReason(code codes.Code, reason string, metadata map[string]string) error {
	st, _ := status.New(code, reason).WithDetails(&errdetails.ErrorInfo{Reason: reason, Metadata: metadata})
	return st.Err()
}

var errLost = status.Error(codes.Unavailable, "error reading from server: EOF")

func TestWrite_SaysWhenItsOutcomeIsUnknown(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	unknown, denied := withReason(codes.Unknown, "OUTCOME_UNKNOWN", nil), status.Error(codes.Unauthenticated, "the token has expired")
	noMajority := withReason(codes.Unavailable, "NO_LEADER", map[string]string{"voters_answering": "1"})
	for name, test := range map[string]struct {
		errs            []error
		dryRun, unknown bool
		kind            error
	}{
		"lost, then denied":        {[]error{errLost, denied}, false, true, client.ErrUnavailable},
		"unknown, then denied":     {[]error{unknown, denied}, false, true, client.ErrUnavailable},
		"lost, then no majority":   {[]error{errLost, noMajority}, false, true, client.ErrUnavailable},
		"lost, then a conflict":    {[]error{errLost, withReason(codes.Aborted, "REVISION_CONFLICT", nil)}, false, false, client.ErrConflict},
		"no majority, then denied": {[]error{noMajority, denied}, false, false, client.ErrDenied},
		"a dry run":                {[]error{errLost, denied}, true, false, client.ErrDenied},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			connect := func() *client.Client { // an address that refuses connections decides nothing
				addr := startAdmin(t, &scriptedAdmin{release: release.Current, info: inTurn(nil), write: inTurn(test.errs...)})
				return dial(t, ports.Addr(t), addr)
			}
			_, commit := connect().Commit(t.Context(), &musterv1.CommitRequest{DryRun: test.dryRun})
			_, rollback := musterv1.NewAdminServiceClient(connect()).Rollback(t.Context(), &musterv1.RollbackRequest{DryRun: test.dryRun})
			for _, err := range []error{commit, rollback} {
				if !errors.Is(err, test.kind) || strings.Contains(fmt.Sprint(err), "may have been committed") != test.unknown {
					t.Errorf("%s: %v", status.Code(err), err)
				}
			}
		})
	}
}

func TestInvoke_NamesTheCallersDeadline(t *testing.T) {
	t.Parallel()
	c := dial(t, listen(t).Addr().String())
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := c.List(ctx, &musterv1.ListResourcesRequest{}); !errors.Is(err, context.DeadlineExceeded) || strings.HasSuffix(err.Error(), "within 1m") {
		t.Errorf("got %v", err)
	}
}

// An older server ignores what it does not know: it would overwrite, or change all data planes at once.
func TestCommit_NeverReachesAServerBeforeThePreviousRelease(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	const old = release.Previous - 1
	for name, test := range map[string]struct {
		release    release.Number
		info       error
		afterNewer bool
		want       error
	}{
		"the previous release":     {release.Previous, nil, false, nil},
		"the next release":         {release.Current + 1, nil, false, nil},
		"an older release":         {old, nil, false, client.ErrUnsupported},
		"it states no release":     {0, nil, false, client.ErrUnsupported},
		"its release is not known": {old, errLost, false, client.ErrUnavailable},
		"a newer one comes first":  {old, nil, true, client.ErrUnsupported},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var reached atomic.Bool
			addrs := []string{startAdmin(t, &scriptedAdmin{release: test.release, info: inTurn(test.info), write: func() error { reached.Store(true); return nil }})}
			if test.afterNewer {
				stopping := &scriptedAdmin{release: release.Current, info: inTurn(nil), write: inTurn(withReason(codes.Unavailable, "NOT_READY", nil))}
				addrs = []string{startAdmin(t, stopping), addrs[0]}
			}
			_, err := dial(t, addrs...).Commit(t.Context(), &musterv1.CommitRequest{})
			if !errors.Is(err, test.want) || reached.Load() != (test.want == nil) {
				t.Errorf("got %v, want %v; the server got the commit: %t", err, test.want, reached.Load())
			}
		})
	}
}

func TestClient_AsksAServerForItsReleaseOnce(t *testing.T) {
	t.Parallel()
	c := dial(t, startAdmin(t, &scriptedAdmin{release: release.Current, info: inTurn(nil, status.Error(codes.Internal, "asked again")), write: inTurn(nil)}))
	for range 2 {
		if _, err := c.Commit(t.Context(), &musterv1.CommitRequest{}); err != nil {
			t.Fatal(err)
		}
	}
}

// interruptedWait reports 5 of 10 data planes and fails with err. The next call is done, as at a server that has
// just started and to which none of them has connected yet.
type interruptedWait struct {
	musterv1.UnimplementedFleetServiceServer
	err     error
	calls   atomic.Int64
	resumed chan *musterv1.WaitRequest
}

func (w *interruptedWait) Wait(req *musterv1.WaitRequest, stream grpc.ServerStreamingServer[musterv1.WaitResponse]) error {
	if w.calls.Add(1) == 1 {
		return cmp.Or(stream.Send(&musterv1.WaitResponse{Revision: 3, Acked: 5, Connected: 10}), w.err)
	}
	w.resumed <- req
	return stream.Send(&musterv1.WaitResponse{Revision: 3, Done: true})
}

// resumeWait returns the request with which a wait continues after err.
func resumeWait(t *testing.T, req *musterv1.WaitRequest, err error) *musterv1.WaitRequest {
	t.Helper()
	ln, srv, fleet := listen(t), grpc.NewServer(), &interruptedWait{err: err, resumed: make(chan *musterv1.WaitRequest, 1)}
	musterv1.RegisterFleetServiceServer(srv, fleet)
	serve(t, ln, srv)
	if _, err := dial(t, ln.Addr().String()).Wait(t.Context(), req, nil); err != nil {
		t.Fatal(err)
	}
	return <-fleet.resumed
}

func TestWait_OutlivesItsToken(t *testing.T) {
	t.Parallel()
	if got := resumeWait(t, &musterv1.WaitRequest{}, status.Error(codes.Unauthenticated, "the ID token has expired")); got.GetRevision() != 3 {
		t.Errorf("it continues with %v", got)
	}
}

func TestWait_KeepsItsConditionAtTheNextServer(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ percent, least, want uint32 }{{0, 0, 10}, {75, 1, 8}, {100, 12, 12}} {
		req := &musterv1.WaitRequest{AckedPercent: test.percent, MinDataPlanes: &test.least, Timeout: durationpb.New(time.Hour)}
		if got := resumeWait(t, req, errLost); got.GetMinDataPlanes() != test.want || got.GetTimeout().AsDuration() >= time.Hour {
			t.Errorf("%v continues with %v", req, got)
		}
	}
}
