package publish

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/server/xds"
)

var _ xds.Source = (*Publisher)(nil)

// Subscribe implements xds.Source. group is the id that authorisation resolved.
func (p *Publisher) Subscribe(group string, node *corev3.Node, wake func()) (xds.Feed, error) {
	feed, err := p.snapshotsFor(group, node).Subscribe(group, node, wake)
	if status.Code(err) == codes.NotFound {
		// The group existed a moment ago, when the stream was authorised. It may be created
		// again, so the data plane should retry.
		return nil, status.Errorf(codes.Unavailable, "group %q is not served", group)
	}
	return feed, err
}

// snapshotsFor chooses the snapshots that a node of a group gets. Proxyless gRPC clients have
// a hub of their own, as their resources differ.
func (p *Publisher) snapshotsFor(group string, node *corev3.Node) *xds.Hub {
	if !xds.Proxyless(node) {
		return p.hub
	}
	if g := p.group(group); g != nil {
		p.publishProxyless(g, true)
	}
	return p.grpcHub
}
