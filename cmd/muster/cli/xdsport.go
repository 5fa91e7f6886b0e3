package cli

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// xdsPortDistance is the xDS port minus the admin port, by default and in `muster dev`.
const xdsPortDistance = 7943 - 7443

// probeTimeout is short, so that a server that is down delays nobody.
const probeTimeout = 2 * time.Second

// xdsServers returns the given servers, else the xDS ports of the target's servers. It warns if
// a data plane could not connect to them.
func xdsServers(ctx context.Context, a *cmdline.App, t cmdline.Target, given []string, tls bootstrap.TLS) ([]string, error) {
	if len(given) > 0 {
		return given, nil
	}
	return xdsAddresses(ctx, a, t, probeTimeout, tls != (bootstrap.TLS{}), func(_ failover.Address, port *musterv1.XDSPort) error { return checkXDSTLS(a, port, tls) })
}

// clusterXDSAddresses returns the xDS ports of the target's servers, then those of the cluster's other members. It waits
// for a slow server, because its callers cannot do without one, and a guess would end up in their result.
func clusterXDSAddresses(ctx context.Context, a *cmdline.App, t cmdline.Target) ([]string, error) {
	var members []string
	servers, err := xdsAddresses(ctx, a, t, a.RequestTimeout, true, func(ep failover.Address, port *musterv1.XDSPort) error {
		asked, _, _ := net.SplitHostPort(ep.HostPort)
		for _, member := range port.GetClusterAddresses() {
			if host, _, _ := net.SplitHostPort(member); !failover.Loopback(host) || failover.Loopback(asked) {
				members = append(members, member)
			}
		}
		return nil
	})
	for _, member := range members {
		if !slices.Contains(servers, member) {
			servers = append(servers, member)
		}
	}
	return servers, err
}

// xdsAddresses returns the xDS ports of the target's servers. If none answers at once, each gets as long as patience.
// check may refuse one; encrypted says what to assume of a server that does not answer.
func xdsAddresses(ctx context.Context, a *cmdline.App, t cmdline.Target, patience time.Duration, encrypted bool, check func(failover.Address, *musterv1.XDSPort) error) ([]string, error) {
	c, err := a.Dial(ctx, t)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ports := xdsPorts(ctx, c.Servers.Servers(), min(probeTimeout, a.RequestTimeout))
	if len(ports) == 0 && patience > probeTimeout {
		ports = xdsPorts(ctx, c.Servers.Servers(), patience)
	}
	var servers []string
	for _, ep := range t.Addresses {
		port := ports[ep.HostPort]
		if port == nil {
			if port, err = guessedXDSPort(ep); err != nil {
				return nil, err
			}
			port.Tls = port.Tls || encrypted
			a.Say("%s does not report its xDS port: assuming %s. Set it with --servers.", ep.HostPort, port.GetAddress())
		}
		if err := check(ep, port); err != nil {
			return nil, err
		}
		servers = append(servers, xdsAddress(ep, port))
	}
	return servers, nil
}

// xdsPorts asks each server for its xDS port, once, and returns the ports by admin address. It leaves out servers that
// do not answer in time.
func xdsPorts(ctx context.Context, servers []*failover.Server, timeout time.Duration) map[string]*musterv1.XDSPort {
	ports := map[string]*musterv1.XDSPort{}
	for _, s := range servers {
		if ports[s.HostPort] != nil {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		info, _ := musterv1.NewAdminServiceClient(s).GetServerInfo(ctx, &musterv1.GetServerInfoRequest{})
		cancel()
		if info.GetXds() != nil {
			ports[s.HostPort] = info.GetXds()
		}
	}
	return ports
}

// guessedXDSPort returns a server's default xDS port. It uses TLS if the admin port does.
func guessedXDSPort(ep failover.Address) (*musterv1.XDSPort, error) {
	host, port, _ := net.SplitHostPort(ep.HostPort)
	n, err := strconv.Atoi(port)
	if err != nil {
		return nil, cmdline.Usagef("admin address %q has no numeric port; set --servers", ep.HostPort)
	}
	return &musterv1.XDSPort{Address: net.JoinHostPort(host, strconv.Itoa(n+xdsPortDistance)), Tls: ep.TLS}, nil
}

func checkXDSTLS(a *cmdline.App, port *musterv1.XDSPort, tls bootstrap.TLS) error {
	switch given := tls != (bootstrap.TLS{}); {
	case port.GetTls() && !given:
		what := "--servers-ca-file FILE"
		if port.GetClientCertificates() {
			what += " --servers-cert-file FILE --servers-key-file FILE"
		}
		a.Say("The xDS port %s uses TLS, so a data plane with this bootstrap cannot connect. Try: %s", port.GetAddress(), what)
	case !port.GetTls() && given:
		return cmdline.Usagef("the xDS port %s does not use TLS: omit --servers-ca-file, --servers-cert-file and --servers-key-file", port.GetAddress())
	}
	return nil
}

// xdsAddress returns the address for data planes: the host name of the admin address, which is
// in the server's certificate, unless the xDS port listens on another address.
func xdsAddress(ep failover.Address, port *musterv1.XDSPort) string {
	host, _, _ := net.SplitHostPort(ep.HostPort)
	listening, number, _ := net.SplitHostPort(port.GetAddress())
	ip, err := netip.ParseAddr(listening)
	if _, named := netip.ParseAddr(host); err == nil && !ip.IsUnspecified() && (named == nil || ip.IsLoopback() && host != "localhost") {
		host = listening
	}
	return net.JoinHostPort(host, number)
}
