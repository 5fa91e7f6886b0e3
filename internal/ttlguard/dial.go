package ttlguard

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/musterhq/muster/internal/names"
)

// Dial connects to an address from a group's configuration, with TLS unless config is nil.
func Dial(ctx context.Context, r *names.Resolver, network, address string, config *tls.Config) (net.Conn, error) {
	conn, err := r.Dialer(net.Dialer{Control: Lower})(ctx, network, address)
	if err != nil || config == nil {
		return conn, err
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(address) // the dialer has accepted it
	}
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secure, nil
}
