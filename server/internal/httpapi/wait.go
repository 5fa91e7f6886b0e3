package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// MaxWait is the maximum of the parameter wait_timeout, and defaultWait its default, in seconds.
	MaxWait, defaultWait = 300, 30

	reasonNotAcked = "NOT_ACKNOWLEDGED"
)

// WaitValue matches the values of the parameter wait.
var WaitValue = regexp.MustCompile(`^acked(?::(100|[1-9][0-9]?)%?)?$`)

// ParseWait reads the parameters wait and wait_timeout of a write to a group. It returns nil if there is no wait.
func ParseWait(group string, query url.Values) (*musterv1.WaitRequest, error) {
	seconds := defaultWait
	if query.Has("wait_timeout") {
		var err error
		if seconds, err = strconv.Atoi(query.Get("wait_timeout")); err != nil || seconds < 1 || seconds > MaxWait {
			return nil, invalid("", fmt.Sprintf("wait_timeout must be an integer from 1 to %d", MaxWait))
		}
	}
	if !query.Has("wait") {
		return nil, nil
	}
	m := WaitValue.FindStringSubmatch(query.Get("wait"))
	if m == nil {
		return nil, invalid("", "wait must be acked, or acked:N for N percent of the data planes")
	}
	percent, err := strconv.ParseUint(m[1], 10, 32)
	if err != nil {
		percent = 100
	}
	return &musterv1.WaitRequest{Group: group, AckedPercent: uint32(percent), Timeout: durationpb.New(time.Duration(seconds) * time.Second)}, nil
}

// AwaitWrite returns when the data planes have acknowledged the revision of a write. It fails early if they
// cannot, or none is connected. The error has the [Status] 424, and says that the write is stored.
func AwaitWrite(ctx context.Context, fleet musterv1.FleetServiceClient, req *musterv1.WaitRequest) error {
	last, err := await(ctx, fleet, req, func(now *musterv1.WaitResponse) bool { return now.GetConnected() == 0 || refused(req, now) })
	if last.GetDone() {
		return nil
	}
	return notAcked("the change is stored as revision %d", req.GetRevision(), last, err)
}

// awaitOnce returns the last message of a wait that succeeds. Unlike a write, it also waits for data planes to connect.
func awaitOnce(ctx context.Context, fleet musterv1.FleetServiceClient, req *musterv1.WaitRequest) (*musterv1.WaitResponse, error) {
	req.Timeout = cmp.Or(req.GetTimeout(), durationpb.New(callTimeout))
	last, err := await(ctx, fleet, req, func(now *musterv1.WaitResponse) bool {
		return now.GetConnected() >= now.GetMinDataPlanes() && refused(req, now)
	})
	if last.GetDone() || (err != nil && (last == nil || status.Code(err) != codes.DeadlineExceeded)) {
		return last, err
	}
	return nil, notAcked("revision %d is stored", last.GetRevision(), last, err)
}

// await follows a wait until it is done, fails or is hopeless, and returns its last progress, if there was any.
func await(ctx context.Context, fleet musterv1.FleetServiceClient, req *musterv1.WaitRequest, hopeless func(*musterv1.WaitResponse) bool) (last *musterv1.WaitResponse, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := fleet.Wait(ctx, req)
	for err == nil {
		var now *musterv1.WaitResponse
		if now, err = stream.Recv(); err != nil {
			break
		}
		last = now
		if now.GetDone() || hopeless(now) {
			break
		}
	}
	return last, err
}

// refused reports whether too many of the connected data planes have rejected the revision.
func refused(req *musterv1.WaitRequest, now *musterv1.WaitResponse) bool {
	return (now.GetConnected()-now.GetRefused())*100 < now.GetConnected()*cmp.Or(req.GetAckedPercent(), 100)
}

// notAcked returns the error of a wait, given its last progress, or its error if there was none. stored is a format
// for the revision.
func notAcked(stored string, revision uint64, last *musterv1.WaitResponse, err error) error {
	details := []protoadapt.MessageV1{&errdetails.ErrorInfo{Domain: "muster", Reason: reasonNotAcked, Metadata: map[string]string{"revision": strconv.FormatUint(revision, 10)}}}
	if last != nil {
		details = append(details, last)
	}
	return withDetails(status.Newf(codes.FailedPrecondition, stored+", but %s; see `muster dp status`", revision, shortfall(last, err)), details...)
}

func shortfall(last *musterv1.WaitResponse, err error) string {
	switch {
	case last == nil:
		return "waiting for the data planes failed: " + status.Convert(err).Message()
	case last.GetConnected() == 0:
		return "no data plane is connected"
	}
	for _, dp := range last.GetMissing() {
		if refusals := dp.GetRefusals(); last.GetRefused() > 0 && len(refusals) > 0 {
			return fmt.Sprintf("%d of %d data planes rejected it; %s: %s", last.GetRefused(), last.GetConnected(), dp.GetId(), refusals[0].GetDetail())
		}
	}
	if last.GetConnected() < last.GetMinDataPlanes() {
		return fmt.Sprintf("only %d of the required %d data planes are connected", last.GetConnected(), last.GetMinDataPlanes())
	}
	return fmt.Sprintf("only %d of %d data planes acknowledged it in time", last.GetAcked(), last.GetConnected())
}

// awaitResponse is [AwaitWrite] for the response of a method in [writesRevision]. The error has the response as a detail.
func awaitResponse(ctx context.Context, fleet musterv1.FleetServiceClient, req *musterv1.WaitRequest, resp proto.Message) error {
	switch r := resp.(type) {
	case *musterv1.UpdateGroupResponse: // the request may have had the old name
		req.Group, req.Revision = r.GetGroup().GetId(), r.GetGroup().GetRevision()
	case *musterv1.RevertResponse:
		req.Revision = r.GetCommit().GetRevision()
	case interface{ GetRevision() uint64 }:
		req.Revision = r.GetRevision()
	}
	if err := AwaitWrite(ctx, fleet, req); err != nil {
		return withDetails(status.Convert(err), protoadapt.MessageV1Of(resp))
	}
	return nil
}
