package endpoints

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"google.golang.org/grpc/resolver"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/sleep"
)

// lookupInterval is the least time between two lookups for one connection.
const lookupInterval = time.Second

// dnsBuilder replaces gRPC's resolver for the scheme dns, whose lookups end with their connection.
// A custom dialer would do that too, but gRPC then ignores HTTPS_PROXY.
type dnsBuilder struct {
	names    *names.Resolver
	fallback resolver.Builder
}

// ResolveProxies makes gRPC look the name of an HTTPS_PROXY up with r. gRPC has only a setting for the whole
// process, so only a program's main function may call it, before anything else.
func ResolveProxies(r *names.Resolver) { resolver.Register(dnsBuilder{r, resolver.Get("dns")}) }

// Scheme implements resolver.Builder.
func (dnsBuilder) Scheme() string { return "dns" }

// Build implements resolver.Builder. It leaves IP addresses, invalid targets, and targets with their own
// name server to gRPC.
func (b dnsBuilder) Build(target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions) (resolver.Resolver, error) {
	host, port, err := net.SplitHostPort(target.Endpoint())
	if err != nil {
		host, port, err = net.SplitHostPort(target.Endpoint() + ":443") // gRPC's default
	}
	if _, notIP := netip.ParseAddr(host); err != nil || notIP == nil || host == "" || port == "" || target.URL.Host != "" {
		return b.fallback.Build(target, cc, opts)
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &nameWatcher{cancel: cancel, again: make(chan struct{}, 1)}
	w.running.Go(func() {
		for {
			if err := b.update(ctx, cc, host, port); err == nil {
				select {
				case <-w.again:
				case <-ctx.Done():
				}
			}
			if !sleep.For(ctx, lookupInterval) {
				return
			}
		}
	})
	return w, nil
}

func (b dnsBuilder) update(ctx context.Context, cc resolver.ClientConn, host, port string) error {
	ips, err := b.names.LookupNetIP(ctx, "ip", host)
	if err != nil {
		cc.ReportError(err)
		return err
	}
	var state resolver.State
	for _, ip := range ips {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: net.JoinHostPort(ip.String(), port)})
	}
	return cc.UpdateState(state)
}

// nameWatcher looks a name up again after an error, and when a connection has failed.
type nameWatcher struct {
	cancel  context.CancelFunc
	again   chan struct{}
	running sync.WaitGroup
}

// ResolveNow implements resolver.Resolver.
func (w *nameWatcher) ResolveNow(resolver.ResolveNowOptions) {
	select {
	case w.again <- struct{}{}:
	default:
	}
}

// Close implements resolver.Resolver.
func (w *nameWatcher) Close() {
	w.cancel()
	w.running.Wait()
}
