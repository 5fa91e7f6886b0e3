package server

import (
	"context"
	"crypto/ed25519"
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/manifest"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/grouplist"
	"github.com/musterhq/muster/server/relayapi"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/server/xdsport"
	"github.com/musterhq/muster/wire"
)

// servedGroups provides the groups of the store to the xDS port.
type servedGroups struct{ srv *Server }

var (
	_ xdsport.Groups     = servedGroups{}
	_ grouplist.Offering = servedGroups{}
)

// Offer implements grouplist.Offering.
func (g servedGroups) Offer() (grouplist.Offer, error) {
	if !g.srv.pub.Ready() || g.srv.store.Diverged() != nil {
		return grouplist.Offer{}, errNotServing
	}
	return g.srv.offered.update(g.srv.store), nil
}

// Groups implements relayapi.Groups.
func (g servedGroups) Groups() ([]*musterv1.RelayedGroup, error) {
	offer, err := g.Offer()
	return offer.Served.All(), err
}

// Watch implements relayapi.Groups.
func (g servedGroups) Watch() (<-chan struct{}, func()) { return g.srv.store.Watch() }

// Subscribe implements xds.Source.
func (g servedGroups) Subscribe(group string, node *corev3.Node, wake func()) (xds.Feed, error) {
	if xds.Proxyless(node) {
		g.srv.offered.update(g.srv.store, group)
	}
	return g.srv.pub.Subscribe(group, node, wake)
}

// Name implements xdsport.Groups.
func (g servedGroups) Name(id string) string {
	group, ok := g.srv.store.State().Group(id)
	if !ok {
		return ""
	}
	return group.Meta().GetName()
}

// Find implements xdsport.Groups.
func (g servedGroups) Find(ctx context.Context, name string, node *corev3.Node) (string, error) {
	store := g.srv.store
	group, ok := store.State().Group(name)
	if !ok {
		// Another server may have created it, and this one may not have heard of that yet.
		if err := store.ReadIndex(ctx); err != nil {
			return "", status.Errorf(codes.Unavailable, "group %q is not known here, and the cluster cannot be asked for it: %v", name, err)
		}
		if group, ok = store.State().Group(name); !ok {
			return "", relayapi.NoGroup(fmt.Sprintf("there is no group %q", name), store.State().WasDeleted(name))
		}
	}
	if node.GetUserAgentName() == wire.RelayAgent && store.State().WasDeleted(name) { // a relay means the id, not another group's name
		return "", relayapi.NoGroup(fmt.Sprintf("group %q was deleted", name), true)
	}
	if group.Meta().GetTemplate() != "" {
		return "", relayapi.NoGroup(fmt.Sprintf("group %q is a template for new groups, and has no data planes", name), false)
	}
	if !g.srv.pub.WaitGroup(ctx, group.ID()) {
		return "", status.Errorf(codes.Unavailable, "group %q is not served yet", name)
	}
	return group.ID(), nil
}

// route tells relays whether this server receives changes.
func (s *Server) route() *musterv1.RelayRoute {
	behind := s.behind() || s.store.Diverged() != nil
	return &musterv1.RelayRoute{CutOff: behind || s.cutOff(), Behind: behind}
}

// signer signs Manifests with a key; nil without one.
func signer(key ed25519.PrivateKey) func(*musterv1.Manifest) {
	if key == nil {
		return nil
	}
	return func(m *musterv1.Manifest) { manifest.Sign(m, key) }
}
