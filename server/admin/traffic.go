package admin

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/top"
)

// trafficTimeout bounds the wait for the leader. Callers poll anyway.
const trafficTimeout = 10 * time.Second

// topService implements TopService.
type topService struct {
	musterv1.UnimplementedTopServiceServer
	s *Service
}

// GetTraffic implements TopService.
func (t topService) GetTraffic(ctx context.Context, req *musterv1.GetTrafficRequest) (*musterv1.GetTrafficResponse, error) {
	if t.s.cfg.Traffic == nil {
		return t.UnimplementedTopServiceServer.GetTraffic(ctx, req)
	}
	ctx, cancel := context.WithTimeout(ctx, trafficTimeout)
	defer cancel()
	g, err := t.s.readGroup(ctx, req.GetGroup(), false)
	if err == nil {
		err = checkTraffic(g, req)
	}
	if err != nil {
		return nil, toStatus(err)
	}
	req = proto.CloneOf(req)
	req.Group = g.ID()
	resp, err := t.s.cfg.Traffic(ctx, req)
	return resp, toStatus(err)
}

func checkTraffic(g *state.Group, req *musterv1.GetTrafficRequest) error {
	switch {
	case req.GetService() != "" && req.GetRoute() != "":
		return &state.InvalidError{Field: "route", Reason: "must not be set together with service"}
	case req.GetLimit() > top.MaxRows:
		return &state.InvalidError{Field: "limit", Reason: fmt.Sprintf("must be at most %d", top.MaxRows)}
	case musterv1.TrafficOrder_name[int32(req.GetSort())] == "":
		return &state.InvalidError{Field: "sort", Reason: "is not a known order"}
	}
	if key, one := top.Subject(req); one && top.Find(g, key) == nil {
		return &state.NotFoundError{Group: g.ID(), Key: key}
	}
	return nil
}
