package names

import (
	"context"
	"fmt"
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

func TestSystem_SilentNamesDoNotStarveOthers(t *testing.T) {
	if !testdns.Enter(t) {
		return
	}
	var asked sync.Map
	testdns.Configure(t, testdns.Start(t, "127.0.0.51", func(name string, _ bool) ([]string, bool) {
		asked.Store(name, true)
		return []string{"127.0.0.1"}, !strings.HasPrefix(name, "silent")
	}))
	system := newSystem()
	r := Resolver{Source: system.lookup}
	defer r.Close() // goleak checks that the sockets are closed
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for i := range 1000 {
		_, _ = r.LookupNetIP(gone, "ip", fmt.Sprint("silent", i, ".test."))
	}
	sleep.For(t.Context(), quickTimeout/2)
	n := 0
	for range asked.Range {
		n++
	}
	if n > 2*maxLookups {
		t.Errorf("%d names are looked up at once", n)
	}
	testwait.Until(t, "the patient pass is full", func() bool { return len(system.patient) == maxLookups })
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := r.LookupNetIP(ctx, "ip", "orders.test."); err != nil {
		t.Error(err)
	}
}
