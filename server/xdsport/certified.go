package xdsport

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds"
)

// joinTime is how long a connection without a client certificate lasts.
const joinTime = 15 * time.Second

// certified returns an error if the method needs a client certificate, and the caller has none or one
// that is revoked. The handshake does not refuse these, as it could not say why.
func (p *Port) certified(ctx context.Context, method string) error {
	if method == musterv1.JoinService_Join_FullMethodName {
		return nil
	}
	from, _ := peer.FromContext(ctx) // every call has one
	cert := xds.ClientCertificate(from.AuthInfo)
	if cert == nil && p.cfg.Join != nil {
		return status.Error(codes.Unauthenticated, "a client certificate is required")
	}
	if cert == nil || p.cfg.CheckRevoked == nil {
		return nil
	}
	err := p.cfg.CheckRevoked(cert)
	if revoked, ok := errors.AsType[*join.RevokedError](err); ok {
		err = status.Error(codes.PermissionDenied, err.Error())
		p.cfg.Fleet.TurnedAway(p.cfg.Logger)(&xds.Stream{
			Group: revoked.Holder.Group, Node: revoked.Holder.ID, Relay: revoked.Holder.Role == musterv1.JoinRole_JOIN_ROLE_RELAY,
			Address: from.Addr.String(), Certificate: cert,
		}, err)
	}
	return err
}

// admit refuses a snapshot to the holder of a certificate for another group of the same id. It goes by
// the snapshot itself: what CheckRevoked knows of groups may be older, and is checked only now and then.
func admit(ctx context.Context, snap *snapshot.Snapshot) error {
	from, _ := peer.FromContext(ctx) // every call has one
	cert := xds.ClientCertificate(from.AuthInfo)
	if cert == nil {
		return nil
	}
	later := join.CheckRevoked(cert, nil, func(string) (string, time.Time) { return snap.Group(), snap.GroupCreated() })
	if err := cmp.Or(later, join.CheckEarlierGroup(cert, snap.Group(), snap.GroupCreated())); err != nil {
		// Not PERMISSION_DENIED, which would list the data plane in the status of the new group.
		return status.Error(codes.Unavailable, err.Error())
	}
	return nil
}

func (p *Port) certifiedCall(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if err := p.certified(ctx, info.FullMethod); err != nil {
		return nil, err
	}
	return next(ctx, req)
}

func (p *Port) certifiedStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if err := p.certified(ss.Context(), info.FullMethod); err != nil {
		return err
	}
	return next(srv, ss)
}
