package gateway

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/sleep"
)

// dnsConfig says how the names of a STRICT_DNS cluster are resolved.
type dnsConfig struct {
	family clusterv3.Cluster_DnsLookupFamily
}

// dnsRefresh is the pause between two lookups of a name: Envoy's default.
const dnsRefresh = 5 * time.Second

type lookupFunc = func(ctx context.Context, network, host string) ([]netip.Addr, error)

// lookup returns the addresses of a name in the cluster's address families. A name that
// does not exist has no addresses and is no error.
func (d *dnsConfig) lookup(ctx context.Context, find lookupFunc, name string) ([]netip.Addr, error) {
	families := map[clusterv3.Cluster_DnsLookupFamily][]string{
		clusterv3.Cluster_AUTO: {"ip6", "ip4"}, clusterv3.Cluster_V4_PREFERRED: {"ip4", "ip6"},
		clusterv3.Cluster_V4_ONLY: {"ip4"}, clusterv3.Cluster_V6_ONLY: {"ip6"}, clusterv3.Cluster_ALL: {"ip"},
	}[d.family]
	var failures []error
	for _, family := range families {
		addrs, err := find(ctx, family, name)
		if err == nil && len(addrs) > 0 {
			return addrs, nil
		}
		if err != nil && !names.NotFound(err) {
			failures = append(failures, err)
		}
	}
	return nil, errors.Join(failures...)
}

// resolution is the result of one lookup.
type resolution struct {
	name  string
	addrs []netip.Addr
	err   error
}

// resolveNames keeps the addresses of the cluster's names until it is closed. Each name has its own
// goroutine, since a lookup that gets no response takes up to a minute.
func (c *cluster) resolveNames() {
	c.mu.Lock()
	endpoints := c.current.endpoints
	c.mu.Unlock()
	var watchers sync.WaitGroup
	defer watchers.Wait()
	results := make(chan resolution, len(endpoints))
	pending := map[string]bool{} // names without a first result
	for _, e := range endpoints {
		if name := e.resolvable; name != "" && !pending[name] {
			pending[name] = true
			watchers.Go(func() { c.watchName(name, results) })
		}
	}
	known := map[string][]netip.Addr{} // by name; kept when a lookup fails
	answered := sync.OnceFunc(c.answered)
	defer answered()
	for changed := true; ; {
		if len(results) == 0 { // results that arrive together are one change
			if changed {
				c.useResolved(endpoints, known)
			}
			changed = false
			if len(pending) == 0 {
				answered()
			}
		}
		select {
		case r := <-results:
			delete(pending, r.name)
			if old, ok := known[r.name]; r.err == nil && (!ok || !sameAddrs(old, r.addrs)) {
				if len(r.addrs) == 0 {
					c.gw.log.Warn("name has no address", "cluster", c.cfg.name, "name", r.name)
				}
				known[r.name], changed = r.addrs, true
			}
		case <-c.ctx.Done():
			return
		}
	}
}

// watchName sends the result of each lookup of a name, until the cluster is closed.
func (c *cluster) watchName(name string, results chan<- resolution) {
	// A new cluster can start with the addresses that another has had for the name.
	find, failing := c.gw.resolver.LookupNetIP, false
	for {
		addrs, err := c.cfg.dns.lookup(c.ctx, find, name)
		if err != nil && !failing && c.ctx.Err() == nil {
			c.gw.log.Warn("name not resolved", "cluster", c.cfg.name, "name", name, "error", err)
		}
		find, failing = c.gw.resolver.Refresh, err != nil
		select {
		case results <- resolution{name, addrs, err}:
		case <-c.ctx.Done():
		}
		if !sleep.For(c.ctx, c.gw.dnsRefresh) {
			return
		}
	}
}

func sameAddrs(a, b []netip.Addr) bool {
	if len(a) != len(b) {
		return false
	}
	set := make(map[netip.Addr]bool, len(a))
	for _, x := range a {
		set[x] = true
	}
	for _, x := range b {
		if !set[x] {
			return false
		}
	}
	return true
}

// useResolved replaces names by their addresses. A name that could never be
// resolved keeps the addresses that the cluster had for it.
func (c *cluster) useResolved(endpoints []endpoint, known map[string][]netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []endpoint
	c.unresolved = nil
	for _, e := range endpoints {
		addrs, ok := known[e.resolvable]
		port, before := strconv.FormatUint(uint64(e.port), 10), len(out)
		switch {
		case e.resolvable == "":
			out = append(out, e)
		case !ok:
			for _, old := range c.resolved {
				if old.resolvable == e.resolvable && old.port == e.port {
					out = append(out, old)
				}
			}
		default:
			for _, a := range addrs {
				at := e
				at.address = net.JoinHostPort(a.String(), port)
				out = append(out, at)
			}
		}
		if len(out) == before {
			c.unresolved = append(c.unresolved, net.JoinHostPort(e.resolvable, port))
		}
	}
	c.setResolved(out)
}
