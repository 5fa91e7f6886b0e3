package relay

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/relayapi"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/server/xdsport"
	"github.com/musterhq/muster/wire"
)

// What data planes and relays below get from the subscriptions.

var _ xdsport.Groups = (*subscriptions)(nil)

var (
	// errUnknownGroups: no upstream has listed the groups yet.
	errUnknownGroups = status.Error(codes.Unavailable, "this relay has not heard from its upstream yet")
	// errGeneric: relays below cannot follow this one.
	errGeneric = status.Error(codes.FailedPrecondition,
		"this relay follows a control plane that is not muster, and cannot be followed by relays: let them follow that control plane themselves")
)

// Subscribe implements xds.Source.
func (s *subscriptions) Subscribe(group string, node *corev3.Node, wake func()) (xds.Feed, error) {
	if s.separate(node) {
		return s.grpcHub.Subscribe(group, node, wake)
	}
	return s.hub.Subscribe(group, node, wake)
}

// separate reports whether a node gets the resources for gRPC's own xDS clients.
func (s *subscriptions) separate(node *corev3.Node) bool {
	return xds.Proxyless(node) && !s.isGeneric()
}

const findInterval = 10 * time.Millisecond

// Find implements xdsport.Groups. It does not wait for a group that the relay does not follow.
func (s *subscriptions) Find(ctx context.Context, name string, node *corev3.Node) (string, error) {
	byID, grpc := node.GetUserAgentName() == wire.RelayAgent, s.separate(node)
	ticker := time.NewTicker(findInterval)
	defer ticker.Stop()
	for waiting := true; ; {
		id, found, known := s.find(name, byID)
		if found && grpc {
			s.wantGRPC(id)
		}
		switch {
		case !found && known:
			return "", relayapi.NoGroup(fmt.Sprintf("this relay does not serve a group %q", name), s.wasDeleted(name))
		case !found && !waiting:
			return "", errUnknownGroups
		case found && s.withholds(id, grpc):
			if !waiting {
				return "", status.Errorf(codes.Unavailable, "group %q is not served yet", name)
			}
		case found && (!waiting || s.serves(id, grpc)):
			if s.cfg.Agent && node.GetId() != s.cfg.ID {
				s.log.Warn("a data plane's id differs from this agent's; it is served, but not reported to the servers", "node", node.GetId(), "agent", s.cfg.ID)
			}
			return id, nil
		}
		select {
		case <-ctx.Done():
			waiting = false
		case <-ticker.C:
		}
	}
}

// find returns the group that a data plane names, by id or name. A deleted group may have left its
// id or name to another one, so the groups that the upstream lists go first. byID is for relays,
// which know the id, and learn here that a group was deleted. known reports whether the answer is certain.
func (s *subscriptions) find(word string, byID bool) (id string, found, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sub := s.groups[word]; sub != nil && (sub.listed || byID && !sub.deleted.Load()) {
		return word, true, true
	}
	best := 0
	for is, sub := range s.groups {
		rank := 0
		switch {
		case byID:
		case is == word:
			rank = 2
		case sub.group.GetName() == word:
			rank = 1
		}
		if rank > 0 && sub.listed {
			rank += 2
		}
		if rank > best {
			id, found, best = is, true, rank
		}
	}
	return id, found, found || s.kind.known()
}

// serves reports whether a group is served.
func (s *subscriptions) serves(id string, grpc bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	sub := s.groups[id]
	if sub != nil && grpc {
		sub = sub.grpc
	}
	return sub != nil && sub.served.Load() != nil
}

// withholds reports whether new streams must wait for the group that now has an id.
func (s *subscriptions) withholds(id string, grpc bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	sub := s.groups[id]
	return sub != nil && s.superseded(sub, grpc)
}

// superseded reports whether a subscription serves a deleted group whose id a later one has taken. The later
// group's data planes must not get its secrets, and their certificates do not tell them apart. An agent has
// only the Envoy that it had before. The lock must be held.
func (s *subscriptions) superseded(sub *subscription, grpc bool) bool {
	created := sub.servedGroup.Load()
	if grpc && sub.grpc != nil {
		created = sub.grpc.servedGroup.Load()
	}
	return created != nil && !created.IsZero() && created.Before(sub.newest) && !s.cfg.Agent
}

// Pending returns the groups that Groups omits because they are superseded, here or upstream.
func (s *subscriptions) Pending() (out []*musterv1.RelayedGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out = slices.DeleteFunc(slices.Clone(s.pending), func(g *musterv1.RelayedGroup) bool { return s.groups[g.GetId()] != nil })
	for id, sub := range s.groups {
		if !sub.listed && s.superseded(sub, false) {
			out = append(out, &musterv1.RelayedGroup{Id: id, CreatedAt: timestamppb.New(sub.newest)})
		}
	}
	return out
}

// Name implements xdsport.Groups.
func (s *subscriptions) Name(id string) string {
	name, _ := s.about(id)
	return name
}

// Groups implements relayapi.Groups.
func (s *subscriptions) Groups() ([]*musterv1.RelayedGroup, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.kind.generic():
		return nil, errGeneric
	case !s.kind.known() && len(s.groups) == 0:
		return nil, errUnknownGroups
	}
	taken := map[string]bool{} // names
	for _, sub := range s.groups {
		if sub.listed && sub.group.GetName() != "" {
			taken[sub.group.GetName()] = true
		}
	}
	out := make([]*musterv1.RelayedGroup, 0, len(s.groups))
	for _, sub := range s.groups {
		if sub.listed || !taken[sub.group.GetName()] && !s.superseded(sub, false) && !sub.deleted.Load() { // one group for each name
			g := sub.group
			if sub.grpc != nil && !g.GetGrpcClients() {
				g = proto.CloneOf(g)
				g.GrpcClients = true
			}
			out = append(out, g)
		}
	}
	return out, nil
}

// Watch implements relayapi.Groups.
func (s *subscriptions) Watch() (<-chan struct{}, func()) {
	w := make(chan struct{}, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watchers[w] = struct{}{}
	return w, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.watchers, w)
	}
}

// wake notifies the watchers of Groups. The lock must be held.
func (s *subscriptions) wake() {
	for w := range s.watchers {
		select {
		case w <- struct{}{}:
		default:
		}
	}
}
