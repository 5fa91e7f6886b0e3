package xdsport

import (
	"context"
	"crypto/x509"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

// joinTime is how long a connection without a client certificate lasts.
const joinTime = 15 * time.Second

// clientCertificate returns the verified certificate of a connection; nil if it has none.
func clientCertificate(info credentials.AuthInfo) *x509.Certificate {
	if t, ok := info.(credentials.TLSInfo); ok && len(t.State.VerifiedChains) > 0 {
		return t.State.VerifiedChains[0][0]
	}
	return nil
}

// certified returns an error if the method needs a client certificate, and the caller has none or one
// that is revoked. The handshake does not refuse these, as it could not say why.
func (p *Port) certified(ctx context.Context, method string) error {
	if method == musterv1.JoinService_Join_FullMethodName {
		return nil
	}
	from, _ := peer.FromContext(ctx) // every call has one
	cert := clientCertificate(from.AuthInfo)
	if cert == nil && p.cfg.Join != nil {
		return status.Error(codes.Unauthenticated, "a client certificate is required")
	}
	if cert == nil || p.cfg.CheckRevoked == nil {
		return nil
	}
	err := p.cfg.CheckRevoked(cert)
	if revoked, ok := errors.AsType[*join.RevokedError](err); ok {
		err = status.Error(codes.PermissionDenied, err.Error())
		p.cfg.Fleet.TurnedAway(p.cfg.Logger)(&xds.Stream{Group: revoked.Holder.Group, Node: revoked.Holder.ID, Address: from.Addr.String()}, err)
	}
	return err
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
