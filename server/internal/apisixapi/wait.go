package apisixapi

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The default and the maximum of wait_timeout, in seconds.
const defaultWait, maxWait = 30, 300

var waitValue = regexp.MustCompile(`^acked(?::(100|[1-9][0-9]?)%?)?$`)

// waitRequest reads the parameter wait. It returns nil if there is none.
func (c *call) waitRequest() (*musterv1.WaitRequest, error) {
	seconds, err := number(c.query, "wait_timeout", defaultWait, maxWait)
	if err != nil || !c.query.Has("wait") {
		return nil, err
	}
	m := waitValue.FindStringSubmatch(c.query.Get("wait"))
	if m == nil {
		return nil, invalid("wait must be acked, or acked:N for N percent of the data planes")
	}
	percent, err := strconv.ParseUint(m[1], 10, 32)
	if err != nil {
		percent = 100
	}
	return &musterv1.WaitRequest{Group: c.group, AckedPercent: uint32(percent), Timeout: durationpb.New(time.Duration(seconds) * time.Second)}, nil
}

// wait returns when the data planes have acknowledged a revision. It fails early if they cannot.
func (c *call) wait(ctx context.Context, req *musterv1.WaitRequest) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.fleet.Wait(ctx, req)
	var last *musterv1.WaitResponse
	for err == nil {
		var now *musterv1.WaitResponse
		if now, err = stream.Recv(); err != nil {
			break
		}
		if last = now; now.GetDone() {
			return nil
		}
		if willing := now.GetConnected() - now.GetRefused(); now.GetConnected() == 0 || willing*100 < now.GetConnected()*req.GetAckedPercent() {
			break
		}
	}
	return fail(http.StatusFailedDependency, "the change is stored as revision %d, but %s; see `muster dp status`", req.GetRevision(), shortfall(last, err))
}

// shortfall says why a wait ended, given its last progress, or its error if there was none.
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
