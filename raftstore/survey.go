package raftstore

import (
	"context"
	"slices"
	"sync"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Raft uses only the leader's connections, so a cut between followers would stay hidden until the leader fails. A survey
// makes every server call every other, and open a new connection to it, as an election would.

// SurveyedPeer is a server as the whole cluster sees it.
type SurveyedPeer struct {
	Peer
	// RelayedBy is set if the server is not Reachable, but responds to another server, whose ID this is. Peer then has
	// the state that the other server got.
	RelayedBy string
	// Links is nil if the server has not reported its connections, as those before 0.7 cannot.
	Links *musterv1.PeerLinks
}

// Survey is [Store.Peers] with each server's connections to the others. It takes about two seconds if a server is
// silent, and twice as long if only some servers reach that one. What is missing when ctx ends is left unknown.
func (s *Store) Survey(ctx context.Context) ([]SurveyedPeer, error) {
	if err := s.waitStarted(ctx); err != nil {
		return nil, err
	}
	peers := s.configuredPeers()
	all := make([]SurveyedPeer, len(peers))
	var wg sync.WaitGroup
	for i := range peers {
		wg.Go(func() {
			s.askPeer(ctx, &peers[i])
			all[i].Peer = peers[i]
			if peers[i].Self {
				all[i].Links = s.checkLinks(ctx)
			} else if peers[i].Reachable {
				m, _ := s.askLinks(ctx, peers[i].ID, "") // without a response they are unknown
				all[i].Links = m.GetLinks()
			}
		})
	}
	wg.Wait()
	direct := slices.Clone(all)
	for i := range all {
		if p := &all[i]; !p.Reachable && !p.Self {
			wg.Go(func() { s.askThroughAnother(ctx, p, direct) })
		}
	}
	wg.Wait()
	return all, nil
}

// askThroughAnother completes an unreachable server's entry, if one of the others has reached that server.
func (s *Store) askThroughAnother(ctx context.Context, p *SurveyedPeer, others []SurveyedPeer) {
	i := slices.IndexFunc(others, func(other SurveyedPeer) bool { return slices.Contains(other.Links.GetReached(), p.ID) })
	if i < 0 {
		return
	}
	if m, err := s.askLinks(ctx, others[i].ID, p.ID); err == nil && m.GetId() == p.ID {
		p.RelayedBy, p.Links = others[i].ID, m.GetLinks()
		p.setState(statusFromProto(m))
	}
}

// askLinks asks a server for its status with its connections or, if relayTo is set, for those of that server.
func (s *Store) askLinks(ctx context.Context, id, relayTo string) (*musterv1.PeerServiceStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*statusTimeout) // the server makes calls of its own
	defer cancel()
	client, err := s.clientOf(ctx, id)
	if err != nil {
		return nil, err
	}
	return client.Status(ctx, &musterv1.PeerServiceStatusRequest{CheckLinks: true, RelayTo: relayTo})
}

// checkLinks calls all other servers. It returns nil if ctx ends first, because a call that was cut short shows no fault.
func (s *Store) checkLinks(ctx context.Context) *musterv1.PeerLinks {
	if s.waitStarted(ctx) != nil {
		return nil
	}
	peers := slices.DeleteFunc(s.configuredPeers(), func(p Peer) bool { return p.Self })
	var wg sync.WaitGroup
	for i := range peers {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			p := &peers[i]
			s.askPeer(ctx, p)
			p.Reachable = p.Reachable && s.wire.clients.canConnect(ctx, p.Address, p.ID)
		})
	}
	wg.Wait()
	if ctx.Err() != nil {
		return nil
	}
	links := &musterv1.PeerLinks{}
	for _, p := range peers {
		if p.Reachable {
			links.Reached = append(links.Reached, p.ID)
		} else {
			links.Unreached = append(links.Unreached, p.ID)
		}
	}
	slices.Sort(links.Reached)
	slices.Sort(links.Unreached)
	return links
}
