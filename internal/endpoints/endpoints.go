package endpoints

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// Endpoint is one server: a gRPC target, or "host:port (ip:port)" for one of several addresses of a name.
type Endpoint string

func (e Endpoint) String() string { return string(e) }

// split returns the target and the address, which is empty if gRPC resolves the target.
func (e Endpoint) split() (target, address string) {
	target, address, _ = strings.Cut(string(e), " (")
	return target, strings.TrimSuffix(address, ")")
}

// Target returns the target that the endpoint was resolved from.
func (e Endpoint) Target() string {
	target, _ := e.split()
	return target
}

// Dial returns a client of the endpoint. The authority, and so the name that TLS verifies, is the target's.
func (e Endpoint) Dial(opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	// gRPC would wait for a TXT lookup, even for a name from /etc/hosts while DNS does not respond.
	opts = append(slices.Clip(opts), grpc.WithDisableServiceConfig())
	target, address := e.split()
	if address == "" {
		return grpc.NewClient(target, opts...)
	}
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", address)
	}
	return grpc.NewClient("passthrough:///"+strings.TrimPrefix(target, dnsScheme), append([]grpc.DialOption{grpc.WithContextDialer(dial)}, opts...)...)
}

const (
	dnsScheme = "dns:///"
	// lookupTimeout bounds how long a slow name delays the other targets.
	lookupTimeout = 2 * time.Second
)

// Lookup returns the addresses of a name, like net.Resolver.LookupNetIP.
type Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

// Resolve is Lookup.Resolve with the system's resolver.
func Resolve(ctx context.Context, targets []string) []Endpoint {
	return Lookup(net.DefaultResolver.LookupNetIP).Resolve(ctx, targets)
}

// Resolve returns the endpoints of the targets, in their order and without duplicates. The addresses of a
// name are sorted. A target without several addresses, or whose lookup fails, is its own endpoint.
func (l Lookup) Resolve(ctx context.Context, targets []string) (out []Endpoint) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found := make([][]Endpoint, len(targets))
	var lookups sync.WaitGroup
	for i, target := range targets {
		lookups.Go(func() { found[i] = l.resolve(ctx, target) })
	}
	lookups.Wait()
	for _, e := range slices.Concat(found...) {
		if !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}

func (l Lookup) resolve(ctx context.Context, target string) (out []Endpoint) {
	host, port, ok := nameOf(strings.TrimPrefix(target, dnsScheme))
	if !ok {
		return []Endpoint{Endpoint(target)}
	}
	ips, _ := l(ctx, "ip", host) // gRPC looks the name up again, and reports the error
	for _, ip := range ips {
		out = append(out, Endpoint(target+" ("+net.JoinHostPort(ip.Unmap().String(), port)+")"))
	}
	slices.Sort(out)
	if out = slices.Compact(out); len(out) < 2 {
		return []Endpoint{Endpoint(target)}
	}
	return out
}

// nameOf returns the DNS name and port of a target that may stand for several servers. That excludes
// addresses, other schemes, localhost, and names that a proxy resolves.
func nameOf(target string) (host, port string, ok bool) {
	host, port, err := net.SplitHostPort(target)
	if err != nil || host == "" || host == "localhost" {
		return "", "", false
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return "", "", false
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return "", "", false
	}
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: target}})
	return host, port, err == nil && proxy == nil
}
