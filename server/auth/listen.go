package auth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
)

// ErrPlaintext is returned for a listener without TLS that is not on loopback.
var ErrPlaintext = errors.New("plaintext is allowed on loopback addresses only; configure TLS")

// Listen opens a port, which uses TLS if there are files; without them certs is nil and the port
// must be on loopback.
func Listen(addr string, files TLSFiles, log *slog.Logger) (ln net.Listener, certs *TLS, err error) {
	if files.Enabled() {
		if certs, err = LoadTLS(files, log); err != nil {
			return nil, nil, err
		}
	}
	var config net.ListenConfig
	if certs == nil {
		config.SetMultipathTCP(false) // it lacks the socket option of an agent's TTL guard
	}
	if ln, err = config.Listen(context.Background(), "tcp", addr); err != nil {
		return nil, nil, err
	}
	if err := CheckListen(ln.Addr(), certs != nil); err != nil {
		_ = ln.Close()
		return nil, nil, err
	}
	return ln, certs, nil
}

// CheckListen returns an error for a plaintext listener that other machines can reach.
func CheckListen(addr net.Addr, encrypted bool) error {
	if encrypted {
		return nil
	}
	switch addr.Network() {
	case "unix", "bufconn":
		return nil
	}
	ap, err := netip.ParseAddrPort(addr.String())
	if err != nil || !ap.Addr().IsLoopback() {
		return fmt.Errorf("listen on %s: %w", addr, ErrPlaintext)
	}
	return nil
}
