package auth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/wire"
)

// DataPlanes authorises data planes and relays by their certificates. It is immutable.
type DataPlanes struct {
	// TrustDomain is the SPIFFE trust domain of their certificates.
	TrustDomain string
	// Plaintext accepts data planes that present no certificate. Set it only
	// for listeners that [CheckListen] admitted without TLS.
	Plaintext bool
	// NameOf returns the name of a group by id, empty when it is unknown. A relay subscribes
	// to groups by id, but its certificate may list their names.
	NameOf func(id string) string
}

// nodeID restricts the ids of data planes, which end up in logs, metrics and paths.
var nodeID = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.:@~/-]{0,255}$`)

var errNodeID = errors.New("must be 1 to 256 of [a-zA-Z0-9_.:@~/-] and begin with a letter or digit")

// CheckNodeID returns an error for an id that no server accepts from a data plane or relay.
func CheckNodeID(id string) error {
	if !nodeID.MatchString(id) {
		return errNodeID
	}
	return nil
}

// Authorize returns the group that a data plane names: the metadata `muster.group`, else
// its cluster. The client's certificate must name the same group and node.
func (d DataPlanes) Authorize(ctx context.Context, node *corev3.Node) (string, error) {
	group := wire.GroupOf(node)
	if group == "" {
		return "", status.Error(codes.InvalidArgument, "the node names no group: set node.cluster or node.metadata muster.group")
	}
	if err := CheckNodeID(node.GetId()); err != nil {
		return "", status.Errorf(codes.InvalidArgument, "node.id %s", err)
	}
	if node.GetUserAgentName() == wire.RelayAgent {
		return group, d.authorizeRelay(ctx, node, group)
	}
	uris, encrypted := peerURIs(ctx)
	if !encrypted {
		if d.Plaintext {
			return group, nil
		}
		return "", status.Error(codes.Unauthenticated, "a client certificate is required")
	}
	for _, uri := range uris {
		g, n, ok := d.parse(uri)
		if ok && g == group && n == node.GetId() {
			return group, nil
		}
	}
	return "", status.Errorf(codes.PermissionDenied, "the certificate does not allow node %q in group %q", node.GetId(), group)
}

// RelayScope is what a relay's certificate allows.
type RelayScope struct {
	all    bool
	groups map[string]bool
	// node is set for a relay that runs beside one data plane and uses its certificate: it
	// may subscribe to that data plane's group, and report on that data plane only.
	node string
}

// AllowsGroup reports whether the relay may subscribe to a group.
func (s RelayScope) AllowsGroup(group string) bool { return s.all || s.groups[group] }

// AllowsNode reports whether the relay may report on a data plane.
func (s RelayScope) AllowsNode(node string) bool { return s.node == "" || s.node == node }

// IsAgent reports whether the certificate is a data plane's.
func (s RelayScope) IsAgent() bool { return s.node != "" }

// Groups returns the allowed groups, sorted and joined by slashes; empty for all groups.
func (s RelayScope) Groups() string {
	if s.all {
		return ""
	}
	return strings.Join(slices.Sorted(maps.Keys(s.groups)), "/")
}

// Holder returns the first data plane or relay that a certificate names, without verifying it. A
// relay's groups are joined by slashes. The id is empty if it names neither.
func (d DataPlanes) Holder(cert *x509.Certificate) (group, id string, relay bool) {
	for _, uri := range cert.URIs {
		group, id, ok := d.parse(uri)
		rest, relay := strings.CutPrefix(uri.Path, "/relay/")
		if relay {
			id, group, _ = strings.Cut(rest, "/group/")
			ok = d.plain(uri)
		}
		if ok && CheckNodeID(id) == nil {
			return group, id, relay
		}
	}
	return "", "", false
}

// AuthorizeRelay checks that the peer is the relay with this id, and returns its scope. The
// certificate has one or more of these URIs, whose groups add up; the id holds no slash:
//
//	spiffe://<trust-domain>/relay/<id>                        all groups
//	spiffe://<trust-domain>/relay/<id>/group/<group>/<group>  these groups
//	spiffe://<trust-domain>/group/<group>/node/<id>           a data plane's own relay
func (d DataPlanes) AuthorizeRelay(ctx context.Context, id string) (RelayScope, error) {
	s := RelayScope{groups: map[string]bool{}}
	if err := CheckNodeID(id); err != nil {
		return s, status.Errorf(codes.InvalidArgument, "a relay's id %s", err)
	}
	uris, encrypted := peerURIs(ctx)
	if !encrypted {
		if d.Plaintext {
			return RelayScope{all: true}, nil
		}
		return s, status.Error(codes.Unauthenticated, "a client certificate is required")
	}
	for _, uri := range uris {
		if !d.plain(uri) || strings.Contains(id, "/") {
			continue
		}
		rest, ok := strings.CutPrefix(uri.Path, "/relay/"+id)
		names, of := strings.CutPrefix(rest, "/group/")
		groups := strings.Split(names, "/")
		switch {
		case !ok:
		case rest == "":
			s.all = true
		case of && !slices.Contains(groups, ""):
			for _, group := range groups {
				s.groups[group] = true
			}
		}
	}
	if s.all || len(s.groups) > 0 {
		return s, nil
	}
	for _, uri := range uris {
		if group, node, ok := d.parse(uri); ok && node == id {
			s.groups[group], s.node = true, id
		}
	}
	if len(s.groups) == 0 {
		return s, status.Errorf(codes.PermissionDenied, "the certificate is not that of relay %q", id)
	}
	return s, nil
}

// authorizeRelay authorises a relay's stream of one group.
func (d DataPlanes) authorizeRelay(ctx context.Context, node *corev3.Node, group string) error {
	s, err := d.AuthorizeRelay(ctx, node.GetId())
	if err == nil && !s.AllowsGroup(group) && !(d.NameOf != nil && s.AllowsGroup(d.NameOf(group))) {
		err = status.Errorf(codes.PermissionDenied, "the certificate does not allow group %[2]q to relay %[1]q", node.GetId(), group)
	}
	return err
}

// parse reads spiffe://<trust-domain>/group/<group>/node/<id>. The id may hold
// slashes, the group may not.
func (d DataPlanes) parse(uri *url.URL) (group, node string, ok bool) {
	if !d.plain(uri) {
		return "", "", false
	}
	rest, ok := strings.CutPrefix(uri.Path, "/group/")
	if !ok {
		return "", "", false
	}
	group, node, ok = strings.Cut(rest, "/node/")
	return group, node, ok && group != "" && node != "" && !strings.Contains(group, "/")
}

// plain reports whether a URI is a SPIFFE id of the trust domain without escapes, a query
// or a user: an escaped slash, for example, would change the meaning of the path.
func (d DataPlanes) plain(uri *url.URL) bool {
	bare := url.URL{Scheme: "spiffe", Host: d.TrustDomain, Path: uri.Path}
	return uri.Host == d.TrustDomain && uri.String() == bare.String()
}

// peerURIs returns the URI SANs of the verified leaf certificate, and whether
// the connection is encrypted at all.
func peerURIs(ctx context.Context) ([]*url.URL, bool) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil, false
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return nil, false
	}
	return leafURIs(info.State), true
}

func leafURIs(state tls.ConnectionState) []*url.URL {
	if len(state.VerifiedChains) == 0 || len(state.VerifiedChains[0]) == 0 {
		return nil
	}
	return state.VerifiedChains[0][0].URIs
}
