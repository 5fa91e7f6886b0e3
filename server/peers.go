package server

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server/internal/top"
)

// peerMessages answers the messages of other servers.
type peerMessages struct {
	presence *presence
	write    func(context.Context, *musterv1.WriteRequest) (*musterv1.WriteResponse, error)
	lease    func(*musterv1.LeaseRequest) (*musterv1.LeaseResponse, error)
	report   func(context.Context, *musterv1.ServerReportRequest) (*musterv1.ServerReport, error)
	session  func(context.Context, *musterv1.ConsoleSessionRequest) (*musterv1.ConsoleSessionResponse, error)
	progress func(group string) *musterv1.RolloutProgress
	rollouts *rollouts
	top      *top.Board
}

// handle is for raftstore.Config.Handle.
func (p peerMessages) handle(ctx context.Context, message []byte) ([]byte, error) {
	m := &musterv1.PeerMessage{}
	if err := proto.Unmarshal(message, m); err != nil {
		return nil, fmt.Errorf("message: %w", err)
	}
	answer := &musterv1.PeerMessage{}
	switch q := m.GetMessage().(type) {
	case *musterv1.PeerMessage_PresenceRequest:
		answer.Message = &musterv1.PeerMessage_PresenceResponse{PresenceResponse: p.presence.answer(q.PresenceRequest)}
	case *musterv1.PeerMessage_WriteRequest:
		resp, err := p.write(ctx, q.WriteRequest)
		if err != nil {
			return nil, err
		}
		answer.Message = &musterv1.PeerMessage_WriteResponse{WriteResponse: resp}
	case *musterv1.PeerMessage_LeaseRequest:
		resp, err := p.lease(q.LeaseRequest)
		if err != nil {
			return nil, err
		}
		answer.Message = &musterv1.PeerMessage_LeaseResponse{LeaseResponse: resp}
	case *musterv1.PeerMessage_ServerReportRequest:
		report, err := p.report(ctx, q.ServerReportRequest)
		if err != nil {
			return nil, err
		}
		answer.Message = &musterv1.PeerMessage_ServerReport{ServerReport: report}
	case *musterv1.PeerMessage_ConsoleSessionRequest:
		resp, err := p.session(ctx, q.ConsoleSessionRequest)
		if err != nil {
			return nil, err
		}
		answer.Message = &musterv1.PeerMessage_ConsoleSessionResponse{ConsoleSessionResponse: resp}
	case *musterv1.PeerMessage_RolloutTraffic:
		p.rollouts.AddTraffic(q.RolloutTraffic)
		answer.Message = &musterv1.PeerMessage_RolloutTraffic{RolloutTraffic: &musterv1.RolloutTraffic{}}
	case *musterv1.PeerMessage_WatchedTraffic:
		p.top.Add(q.WatchedTraffic)
		answer.Message = &musterv1.PeerMessage_WatchedTraffic{WatchedTraffic: &musterv1.WatchedTraffic{}}
	case *musterv1.PeerMessage_TrafficRequest:
		answer.Message = &musterv1.PeerMessage_TrafficResponse{TrafficResponse: p.top.Get(q.TrafficRequest)}
	case *musterv1.PeerMessage_RolloutProgressRequest:
		answer.Message = &musterv1.PeerMessage_RolloutProgress{RolloutProgress: p.progress(q.RolloutProgressRequest.GetGroup())}
	default:
		return nil, errors.New("unknown kind of message")
	}
	return proto.Marshal(answer)
}

// forward sends a write to the leader; see admin.Config.
func (s *Server) forward(ctx context.Context, repeatable bool, req *musterv1.WriteRequest) (*musterv1.WriteResponse, error) {
	m := &musterv1.PeerMessage{Message: &musterv1.PeerMessage_WriteRequest{WriteRequest: req}}
	return askLeader(ctx, s.store, repeatable, m, (*musterv1.PeerMessage).GetWriteResponse)
}

// askLeader sends a message to the leader, and returns the expected part of its answer.
func askLeader[T any](ctx context.Context, store *raftstore.Store, repeatable bool, req *musterv1.PeerMessage, part func(*musterv1.PeerMessage) *T) (*T, error) {
	message, err := proto.Marshal(req)
	if err != nil {
		return nil, err
	}
	answer, err := store.CallLeader(ctx, repeatable, message)
	if err != nil {
		return nil, err
	}
	m := &musterv1.PeerMessage{}
	if err := proto.Unmarshal(answer, m); err != nil {
		return nil, fmt.Errorf("the leader's response: %w", err)
	}
	if part(m) == nil {
		return nil, errors.New("the leader sent an unknown kind of response")
	}
	return part(m), nil
}
