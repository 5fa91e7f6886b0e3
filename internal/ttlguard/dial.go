package ttlguard

import (
	"context"
	"crypto/tls"
	"net"
)

// Dial connects to an address from a group's configuration, with TLS unless config is nil.
func Dial(ctx context.Context, network, address string, config *tls.Config) (net.Conn, error) {
	plain := &net.Dialer{Control: Lower}
	if config == nil {
		return plain.DialContext(ctx, network, address)
	}
	return (&tls.Dialer{NetDialer: plain, Config: config}).DialContext(ctx, network, address)
}
