package dataplane

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/expiry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// What a client reports about itself for `muster dp status`: its stop, its certificate, its failing
// dependencies and its upstream health.

const (
	// goodbyeTimeout is how long a client that stops waits for the server to end the stream.
	goodbyeTimeout = 500 * time.Millisecond
	// reportInterval is how often a client checks whether a fact that it reports has changed.
	reportInterval = 2 * time.Second
)

// call is the gRPC call of a stream. Once open, it outlives Run's context by up to goodbyeTimeout.
type call struct {
	ctx    context.Context
	end    func()
	opened atomic.Bool
}

func newCall(run context.Context) *call {
	ctx, cancel := context.WithCancel(context.WithoutCancel(run))
	c := &call{ctx: ctx}
	detach := context.AfterFunc(run, func() {
		if c.opened.Load() {
			time.AfterFunc(goodbyeTimeout, cancel)
		} else {
			cancel()
		}
	})
	c.end = func() { detach(); cancel() }
	return c
}

// sayGoodbye half-closes the stream and waits for its end. The server then knows that the client
// stopped on purpose; a cancelled call looks like a crash.
func (c *call) sayGoodbye(ads adsStream, responses <-chan received) {
	_ = ads.CloseSend() // always nil
	for {
		select {
		case in := <-responses:
			if in.err != nil {
				return
			}
		case <-c.ctx.Done():
			return
		}
	}
}

// startReports starts a reportChanges loop for each fact that the client is configured to report. The loops
// call the server of a stream, and run until ctx ends. Each has its own goroutine, so that a slow call
// does not delay the other facts.
func (c *Client) startReports(ctx context.Context, tasks *sync.WaitGroup, conn grpc.ClientConnInterface, server string) {
	service, group, node := musterv1.NewDataPlaneServiceClient(conn), c.cfg.Group, c.cfg.NodeID
	connected := func() bool { return c.Status().Server == server }
	if c.cfg.RenewTLS != nil {
		// The connection keeps the certificate of its handshake, so the server does not see a renewal.
		current := func() *musterv1.ReportCertificateRequest {
			certificate := expiry.Describe(expiry.Current(c.cfg.RenewTLS))
			if certificate == nil {
				return nil
			}
			return &musterv1.ReportCertificateRequest{Group: group, Node: node, Certificate: certificate}
		}
		tasks.Go(func() { reportChanges(ctx, connected, nil, current, service.ReportCertificate) })
	}
	if c.cfg.FailingDependencies != nil || (c.cache != nil && kindOf(c.cfg.TypeURLs) != kindRelay) { // a relay reports its disk once
		current := func() *musterv1.ReportDependenciesRequest {
			failing := c.disk.Failing()
			if c.cfg.FailingDependencies != nil {
				failing = append(failing, c.cfg.FailingDependencies()...)
			}
			return &musterv1.ReportDependenciesRequest{Group: group, Node: node, Failing: failing}
		}
		none := &musterv1.ReportDependenciesRequest{Group: group, Node: node} // a new stream begins with none
		tasks.Go(func() { reportChanges(ctx, connected, none, current, service.ReportDependencies) })
	}
	if c.cfg.UpstreamHealth != nil {
		hostname, _ := os.Hostname() // empty if unknown
		current := func() *musterv1.ReportHealthRequest {
			return &musterv1.ReportHealthRequest{Group: group, Node: node, Hostname: hostname, UpstreamHealth: c.cfg.UpstreamHealth()}
		}
		tasks.Go(func() { reportChanges(ctx, connected, nil, current, service.ReportHealth) })
	}
}

// reportChanges calls current every reportInterval and, while connected, sends the request if it differs from
// the server's copy. known is the server's copy at the start, or nil. current returns nil if there is nothing
// to report. A failed call is repeated, unless the server lacks the method.
func reportChanges[Request proto.Message, Response any](ctx context.Context, connected func() bool, known proto.Message,
	current func() Request, send func(context.Context, Request, ...grpc.CallOption) (Response, error),
) {
	tick := time.NewTicker(reportInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		req := current()
		if !req.ProtoReflect().IsValid() || proto.Equal(req, known) || !connected() {
			continue
		}
		switch _, err := send(ctx, req); status.Code(err) {
		case codes.OK:
			known = req
		case codes.Unimplemented:
			return // the upstream is not muster
		default:
			known = nil // a failed call may have had an effect
		}
	}
}
