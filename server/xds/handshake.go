package xds

import (
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"syscall"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
)

// Credentials wraps those of the gRPC server, so that Config.TurnedAway is called for data
// planes whose TLS handshake fails.
func (s *Server) Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	return handshakes{c, s}
}

type handshakes struct {
	credentials.TransportCredentials
	srv *Server
}

// ServerHandshake implements credentials.TransportCredentials.
func (h handshakes) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	out, info, err := h.TransportCredentials.ServerHandshake(conn)
	// A probe that only opens the port and leaves is no failure.
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, net.ErrClosed) {
		h.srv.cfg.TurnedAway(&Stream{Address: conn.RemoteAddr().String()}, handshakeError{err})
	}
	return out, info, err
}

// handshakeError is the status UNAUTHENTICATED with its cause.
type handshakeError struct{ cause error }

func (e handshakeError) Error() string { return e.GRPCStatus().Err().Error() }
func (e handshakeError) Unwrap() error { return e.cause }

// GRPCStatus returns the status.
func (e handshakeError) GRPCStatus() *status.Status {
	return status.Newf(codes.Unauthenticated, "the TLS handshake failed: %v", e.cause)
}

// ClientCertificate returns the verified certificate of a connection; nil if it has none.
func ClientCertificate(info credentials.AuthInfo) *x509.Certificate {
	if t, ok := info.(credentials.TLSInfo); ok && len(t.State.VerifiedChains) > 0 {
		return t.State.VerifiedChains[0][0]
	}
	return nil
}

// Clone implements credentials.TransportCredentials.
func (h handshakes) Clone() credentials.TransportCredentials {
	return handshakes{h.TransportCredentials.Clone(), h.srv}
}
