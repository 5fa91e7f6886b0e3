package relay

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Strangers may ask for certificates, so these bound what they can send over the link upstream.
const (
	maxJoins    = 16
	maxJoinSize = 8 << 10
	joinTimeout = 5 * time.Second
)

// joins passes requests for certificates upstream. The servers decide: the proof is in the request.
type joins struct {
	musterv1.UnimplementedJoinServiceServer
	control *control
	slots   chan struct{}
}

// joinService returns nil unless the relay passes such requests on.
func (c *control) joinService() musterv1.JoinServiceServer {
	if !c.cfg.ForwardJoins {
		return nil
	}
	return &joins{control: c, slots: make(chan struct{}, maxJoins)}
}

// Join implements JoinService.
func (j *joins) Join(ctx context.Context, req *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
	if proto.Size(req) > maxJoinSize {
		return nil, status.Errorf(codes.InvalidArgument, "the request has more than %d bytes", maxJoinSize)
	}
	server := j.control.server.Load()
	if server == nil || j.control.Route().GetCutOff() {
		return nil, status.Error(codes.Unavailable, "this relay is cut off from the servers, which sign certificates")
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	select {
	case j.slots <- struct{}{}:
		defer func() { <-j.slots }()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	conn, release, err := j.control.upstream.Use(*server)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	defer release(false)
	return musterv1.NewJoinServiceClient(conn).Join(ctx, req)
}
