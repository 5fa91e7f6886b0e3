package server

import (
	"context"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
)

func (s *Server) leads() bool {
	_, _, self := s.store.Leader()
	return self
}

// leaseFromLeader renews the leases of this server's data planes and relays.
func (s *Server) leaseFromLeader(ctx context.Context, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
	req.Node = s.cfg.ServerID
	m := &musterv1.PeerMessage{Message: &musterv1.PeerMessage_LeaseRequest{LeaseRequest: req}}
	return askLeader(ctx, s.store, true, m, (*musterv1.PeerMessage).GetLeaseResponse)
}

// leaseToPeer answers leaseFromLeader.
func (s *Server) leaseToPeer(req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
	switch {
	case !s.leads():
		return nil, raftstore.ErrNotLeader
	case req.GetNode() == s.cfg.ServerID: // elected during the call; it has counted these requests
		return &musterv1.LeaseResponse{CutOff: true}, nil
	}
	return s.leases.Lease(req.GetGroup(), req)
}
