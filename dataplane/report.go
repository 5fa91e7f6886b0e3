package dataplane

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/expiry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// What a client reports about itself for `muster dp status`: its stop, its certificate and its failing
// dependencies.

const (
	// goodbyeTimeout is how long a client that stops waits for the server to end the stream.
	goodbyeTimeout = 500 * time.Millisecond
	// certificateInterval is how often a client checks whether its certificate was renewed.
	certificateInterval = 2 * time.Second
	// dependencyInterval is how often it checks whether its failing dependencies have changed.
	dependencyInterval = 2 * time.Second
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

// reportCertificate reports the client's certificate to the server of a stream, and again after
// each renewal, until ctx ends. The connection keeps the certificate of its handshake.
func (c *Client) reportCertificate(ctx context.Context, conn grpc.ClientConnInterface, server string) {
	if c.cfg.RenewTLS == nil {
		return
	}
	tick := time.NewTicker(certificateInterval)
	defer tick.Stop()
	var reported *musterv1.ClientCertificate
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		current := expiry.Describe(expiry.Current(c.cfg.RenewTLS))
		if current == nil || proto.Equal(current, reported) || c.Status().Server != server {
			continue
		}
		req := &musterv1.ReportCertificateRequest{Group: c.cfg.Group, Node: c.cfg.NodeID, Certificate: current}
		switch _, err := musterv1.NewDataPlaneServiceClient(conn).ReportCertificate(ctx, req); status.Code(err) {
		case codes.OK:
			reported = current
		case codes.Unavailable:
		default:
			return // the upstream is older, or not muster
		}
	}
}

// reportDependencies reports each change of the failing dependencies to the server of a stream, until
// ctx ends.
func (c *Client) reportDependencies(ctx context.Context, conn grpc.ClientConnInterface, server string) {
	if c.cfg.FailingDependencies == nil {
		return
	}
	tick := time.NewTicker(dependencyInterval)
	defer tick.Stop()
	reported := &musterv1.ReportDependenciesRequest{Group: c.cfg.Group, Node: c.cfg.NodeID}
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		req := &musterv1.ReportDependenciesRequest{Group: c.cfg.Group, Node: c.cfg.NodeID, Failing: c.cfg.FailingDependencies()}
		if proto.Equal(req, reported) || c.Status().Server != server {
			continue
		}
		switch _, err := musterv1.NewDataPlaneServiceClient(conn).ReportDependencies(ctx, req); status.Code(err) {
		case codes.OK:
			reported = req
		case codes.Unimplemented:
			return // the upstream is older, or not muster
		}
	}
}
