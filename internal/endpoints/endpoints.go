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
	"google.golang.org/grpc/resolver"

	"github.com/musterhq/muster/internal/names"
)

// Endpoint is one server: a gRPC target, or "host:port (ip:port)" for one of several addresses of a name.
type Endpoint string

func (e Endpoint) String() string { return string(e) }

// split returns the target and the address, which is empty if the target is resolved when it is dialed.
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
func (e Endpoint) Dial(r *names.Resolver, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	// Where gRPC resolves a name itself, it would also wait for a TXT lookup.
	opts = append(slices.Clip(opts), grpc.WithResolvers(dnsBuilder{r, resolver.Get("dns")}), grpc.WithDisableServiceConfig())
	target, address := e.split()
	if address == "" {
		return grpc.NewClient(target, opts...) // vet:allow with dnsBuilder
	}
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return r.Dial(ctx, "tcp", address)
	}
	opts = append([]grpc.DialOption{grpc.WithContextDialer(dial)}, opts...)
	return grpc.NewClient("passthrough:///"+strings.TrimPrefix(target, dnsScheme), opts...) // vet:allow the address is resolved
}

const (
	dnsScheme = "dns:///"
	// lookupTimeout bounds how long a slow name delays the other targets.
	lookupTimeout = 2 * time.Second
)

// Resolve returns the endpoints of the targets, in their order and without duplicates. The addresses of a
// name are sorted. A target without several addresses, or whose lookup fails, is its own endpoint.
func Resolve(ctx context.Context, r *names.Resolver, targets []string) (out []Endpoint) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found := make([][]Endpoint, len(targets))
	var lookups sync.WaitGroup
	for i, target := range targets {
		lookups.Go(func() { found[i] = resolve(ctx, r, target) })
	}
	lookups.Wait()
	for _, e := range slices.Concat(found...) {
		if !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}

func resolve(ctx context.Context, r *names.Resolver, target string) (out []Endpoint) {
	host, port, ok := nameOf(strings.TrimPrefix(target, dnsScheme))
	if !ok {
		return []Endpoint{Endpoint(target)}
	}
	ips, _ := r.LookupNetIP(ctx, "ip", host) // the connection looks the name up again, and reports the error
	for _, ip := range ips {
		out = append(out, Endpoint(target+" ("+net.JoinHostPort(ip.String(), port)+")"))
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
