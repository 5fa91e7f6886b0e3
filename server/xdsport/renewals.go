package xdsport

import (
	"context"
	"crypto/x509"
	"net"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/expiry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// dataPlaneService receives the reports of data planes about themselves.
type dataPlaneService struct {
	musterv1.UnimplementedDataPlaneServiceServer
	port *Port
}

// ReportCertificate implements musterv1.DataPlaneServiceServer.
func (s dataPlaneService) ReportCertificate(ctx context.Context, req *musterv1.ReportCertificateRequest) (*musterv1.ReportCertificateResponse, error) {
	group, err := s.port.authorizeDataPlane(ctx, &corev3.Node{Id: req.GetNode(), Cluster: req.GetGroup()})
	if err != nil {
		return nil, err
	}
	s.port.cfg.Fleet.Renewed(group, req.GetNode(), req.GetCertificate())
	return &musterv1.ReportCertificateResponse{}, nil
}

// ReportDependencies implements musterv1.DataPlaneServiceServer.
func (s dataPlaneService) ReportDependencies(ctx context.Context, req *musterv1.ReportDependenciesRequest) (*musterv1.ReportDependenciesResponse, error) {
	group, err := s.port.authorizeDataPlane(ctx, &corev3.Node{Id: req.GetNode(), Cluster: req.GetGroup()})
	if err != nil {
		return nil, err
	}
	s.port.cfg.Fleet.SetFailingDependencies(group, req.GetNode(), req.GetFailing())
	return &musterv1.ReportDependenciesResponse{}, nil
}

// closeWhenOverdue closes a connection when the renewal of its certificate becomes overdue, unless
// it is so already. Envoy and gRPC clients do not report renewals; only a new handshake shows
// whether they have a newer certificate.
func closeWhenOverdue(conn net.Conn, cert *x509.Certificate) (stop func() bool) {
	wait := time.Until(expiry.Of(cert).Warning())
	if wait <= 0 {
		return func() bool { return false }
	}
	return time.AfterFunc(wait, func() { _ = conn.Close() }).Stop
}
