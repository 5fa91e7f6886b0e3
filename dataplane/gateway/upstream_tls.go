package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"

	"github.com/musterhq/muster/internal/deadpeer"
)

// upstreamTLS is a compiled UpstreamTlsContext.
type upstreamTLS struct {
	common   *commonTLS
	sni      string
	autoHost bool // SNI is the endpoint's hostname
	autoSNI  bool // SNI is the request's host
	sniSAN   bool // the certificate must be valid for the SNI
	sessions tls.ClientSessionCache
}

func newUpstreamTLS(m *tlsv3.UpstreamTlsContext) (*upstreamTLS, error) {
	common, err := newCommonTLS(m.GetCommonTlsContext())
	if err != nil {
		return nil, err
	}
	return &upstreamTLS{
		common: common, sni: m.GetSni(), autoHost: m.GetAutoHostSni(),
		sessions: tls.NewLRUClientSessionCache(64),
	}, nil
}

// serverName returns the name for a request's connection to a node, or "" for the configured SNI.
func (u *upstreamTLS) serverName(host, node string) string {
	if u.autoSNI {
		// An IP address is not sent, but may have to be verified.
		if name := serverNameOf(host); u.sniSAN || !isAddress(name) {
			return name
		}
	}
	if u.autoHost {
		return serverNameOf(node)
	}
	return ""
}

// isAddress reports whether a host is an IP address. It allocates nothing for a usual name.
func isAddress(host string) bool {
	return strings.Contains(host, ":") || strings.Trim(host, "0123456789.") == ""
}

// dialError is the error of a failed connection to an upstream.
type dialError struct {
	err     error
	timeout bool
}

func (e *dialError) Error() string { return e.err.Error() }
func (e *dialError) Unwrap() error { return e.err }

var errHandshake = errors.New("tls")

// handshake performs the TLS handshake with an upstream.
func (u *upstreamTLS) handshake(ctx context.Context, conn net.Conn, t *table, serverName string, alpn []string) (net.Conn, error) {
	certificates, err := u.common.certificatesIn(t)
	if err != nil {
		return nil, err
	}
	validation, err := u.common.validationIn(t)
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{
		ServerName: serverName, MinVersion: u.common.minVersion, MaxVersion: u.common.maxVersion,
		NextProtos: alpn, CipherSuites: cipherSuites(), ClientSessionCache: sessionsWith(u.sessions, certificates),
		InsecureSkipVerify: true, // VerifyConnection checks the certificate
		VerifyConnection: func(cs tls.ConnectionState) error {
			if err := validation.verify(cs.PeerCertificates, x509.ExtKeyUsageServerAuth); err != nil {
				return err
			}
			if u.sniSAN && serverName != "" {
				return cs.PeerCertificates[0].VerifyHostname(serverName)
			}
			return nil
		},
	}
	if len(certificates) > 0 {
		// With Certificates, crypto/tls would send none to an upstream that does not name its issuer.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificates[0], nil }
	}
	tc := tls.Client(conn, cfg)
	if err := tc.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("%w: %w", errHandshake, err)
	}
	return tc, nil
}

// dialer connects to the endpoints of a cluster.
type dialer struct {
	gw       *Gateway
	lifetime context.Context // of the transport; ends pending dials
	timeout  time.Duration
	tls      *upstreamTLS // nil for plaintext
	alpn     []string
	watched  bool // each connection is an upstreamConn
	traffic  bool // see dialTCP
	http2    bool // the connection fails when its peer is dead; see deadPeerLimit
}

// dial connects, TLS handshake included, within the cluster's connect timeout.
func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	defer context.AfterFunc(d.lifetime, cancel)()
	conn, err := d.connect(ctx, network, addr)
	if err != nil {
		return nil, &dialError{err: err, timeout: errors.Is(ctx.Err(), context.DeadlineExceeded)}
	}
	if d.watched {
		return &upstreamConn{Conn: conn}, nil
	}
	return conn, nil
}

func (d *dialer) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	target := targetOf(ctx)
	if target.address != "" {
		addr = target.address
	}
	conn, err := d.gw.dialTCP(ctx, network, addr, d.traffic)
	if err == nil && d.http2 {
		deadpeer.Watch(conn, d.gw.deadPeerLimit)
	}
	if err != nil || d.tls == nil {
		return conn, err
	}
	name := d.tls.sni
	if target.serverName != "" {
		name = target.serverName
	}
	tc, err := d.tls.handshake(ctx, conn, d.gw.table.Load(), name, d.alpn)
	if err != nil {
		_ = conn.Close() // the handshake's error is the one that matters
		return nil, err
	}
	return tc, nil
}

// target is the real destination of a connection that the transport keeps under poolName.
type target struct {
	address    string
	serverName string
}

type targetKey struct{}

func withTarget(ctx context.Context, t target) context.Context {
	return context.WithValue(ctx, targetKey{}, t)
}

func targetOf(ctx context.Context) target {
	t, _ := ctx.Value(targetKey{}).(target)
	return t
}
