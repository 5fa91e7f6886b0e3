package names

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testdns"
	"github.com/musterhq/muster/internal/testwait"
)

func TestSystem(t *testing.T) {
	knows := testdns.Only("orders.test", "127.0.0.1", "::1")
	// late delays the IPv4 addresses beyond the quick pass.
	late := func(name string, ipv6 bool) ([]string, bool) {
		if !ipv6 && name == "orders.test" {
			time.Sleep(2 * quickTimeout)
		}
		return knows(name, ipv6)
	}
	// returning is silent until the patient pass has given up on the right search domain.
	var back atomic.Bool
	returning := func(name string, ipv6 bool) ([]string, bool) {
		if name == "orders.test" { // the last that Go tries
			back.Store(true)
		}
		addrs, _ := testdns.Only("orders.test.e.test", "127.0.0.1", "::1")(name, ipv6)
		return addrs, addrs == nil || back.Load()
	}
	const both = "[127.0.0.1 ::1]"
	for what, test := range map[string]struct {
		servers []testdns.Handler
		want    string
	}{
		// With the system's timeouts, these take 30 and 60 seconds.
		"dead first server":               {[]testdns.Handler{testdns.Silent, knows}, both},
		"two dead servers":                {[]testdns.Handler{testdns.Silent, testdns.Silent, knows}, both},
		"one family is late":              {[]testdns.Handler{late}, both},
		"only the slow server knows":      {[]testdns.Handler{late, testdns.Only("other.test")}, both},
		"outage ends during the lookup":   {[]testdns.Handler{returning}, both},
		"first server does not know name": {[]testdns.Handler{testdns.Only("other.test"), knows}, "not found"},
	} {
		t.Run(what, func(t *testing.T) {
			if !testdns.Enter(t) {
				return
			}
			var servers []*testdns.Server
			for i, h := range test.servers {
				servers = append(servers, testdns.Start(t, fmt.Sprint("127.0.0.5", i), h))
			}
			testdns.Configure(t, servers...)
			var r Resolver
			defer r.Close()
			ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
			defer cancel()
			addrs, err := r.LookupNetIP(ctx, "ip", "orders.test")
			slices.SortFunc(addrs, netip.Addr.Compare)
			got := fmt.Sprint(addrs)
			if NotFound(err) {
				got = "not found"
			}
			if got != test.want {
				t.Errorf("%s (%v), want %s", got, err, test.want)
			}
		})
	}
}

func TestSystem_SilenceIsATimeout(t *testing.T) {
	if !testdns.Enter(t) {
		return
	}
	testdns.Configure(t, testdns.Start(t, "127.0.0.51", testdns.Silent))
	var r Resolver
	defer r.Close()
	if _, err := r.LookupNetIP(t.Context(), "ip", "orders.test."); err == nil || !strings.HasSuffix(err.Error(), "i/o timeout") {
		t.Errorf("%v, want a timeout", err)
	}
}

// queryCounter records the most queries that were open at once. A query is open until its context ends.
type queryCounter struct {
	mu   sync.Mutex
	open []context.Context
	peak int
}

func (c *queryCounter) dial(ctx context.Context, network, server string) (net.Conn, error) {
	c.mu.Lock()
	c.open = slices.DeleteFunc(append(c.open, ctx), func(query context.Context) bool { return query.Err() != nil })
	c.peak = max(c.peak, len(c.open))
	c.mu.Unlock()
	return new(net.Dialer).DialContext(ctx, network, server)
}

func TestSystem_SilentNamesDoNotStarveOthers(t *testing.T) {
	if !testdns.Enter(t) {
		return
	}
	testdns.Configure(t, testdns.Start(t, "127.0.0.51", func(name string, _ bool) ([]string, bool) {
		return []string{"127.0.0.1"}, !strings.HasPrefix(name, "silent")
	}))
	var queries queryCounter
	system := newSystem()
	system.dial = queries.dial
	// The good name competes for the same slots, but must not count as silent when a busy machine delays its response.
	tolerant := *system
	tolerant.quickWait = lookupTimeout
	r := Resolver{Source: func(ctx context.Context, network, host string) ([]netip.Addr, error) {
		if host == "orders.test." {
			return tolerant.lookup(ctx, network, host)
		}
		return system.lookup(ctx, network, host)
	}}
	defer r.Close() // goleak checks that the sockets are closed
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for i := range 1000 {
		_, _ = r.LookupNetIP(gone, "ip", fmt.Sprint("silent", i, ".test."))
	}
	sleep.For(t.Context(), quickTimeout/2) // lets the silent names queue first
	testwait.Until(t, "the patient pass is full", func() bool { return len(system.patient) == maxLookups })
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := r.LookupNetIP(ctx, "ip", "orders.test."); err != nil {
		t.Error(err)
	}
	queries.mu.Lock()
	defer queries.mu.Unlock()
	const passes, families = 2, 2
	if limit := passes * families * maxLookups; queries.peak == 0 || queries.peak > limit {
		t.Errorf("%d queries were open at once, want 1 to %d", queries.peak, limit)
	}
}
