package dataplane

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
)

func (f *fakeADS) change(edit func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	edit()
}

func TestClient_EachAddressOfANameIsAServer(t *testing.T) {
	testmode.NeedLoopback(t, "127.0.0.2")
	t.Parallel()
	first := newFakeADS(t)
	_, port, _ := net.SplitHostPort(first.addr)
	ln, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Fatal(err)
	}
	_ = ln.Close()
	second := &fakeADS{epoch: 1, revision: 1, streams: map[*fakeStream]bool{}}
	second.start(t, ln.Addr().String())

	cfg := config(&gatherer{})
	cfg.Servers = []string{"cp.test:" + port}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	var added atomic.Bool
	c.upstream.names.Source = func(context.Context, string, string) ([]netip.Addr, error) {
		other := "::1"
		if added.Load() {
			other = "127.0.0.2"
		}
		return []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr(other)}, nil
	}
	start(t, c)
	at := func(f *fakeADS) func() bool {
		return func() bool { return c.Status().Server == cfg.Servers[0]+" ("+f.addr+")" }
	}
	testwait.Until(t, "it is at the first address", at(first))
	added.Store(true)
	first.fail(errUnavailable) // it still accepts connections
	testwait.Until(t, "it is at the address that was added", at(second))
}

func TestClient_NewServersEndTheBackOff(t *testing.T) {
	t.Parallel()
	gone, added := newFakeADS(t), newFakeADS(t)
	gone.fail(errUnavailable)
	var failed atomic.Bool
	cfg := config(&gatherer{}, gone)
	cfg.Timing.BackoffMin, cfg.Timing.BackoffMax = time.Hour, time.Hour
	cfg.Hooks.Unreachable = func(string, error) { failed.Store(true) }
	cfg.CurrentServers = func() []string {
		if failed.Load() {
			return []string{added.addr}
		}
		return nil
	}
	c, _ := run(t, cfg)
	testwait.Until(t, "it is at the new server", func() bool { return c.Status().Server == added.addr })
}

func TestUpstream_FingerprintChangesWithTheCertificate(t *testing.T) {
	t.Parallel()
	cert := "first"
	u, err := NewUpstream(UpstreamConfig{Servers: []string{"127.0.0.1:1"}, RenewTLS: func() (*tls.Config, error) {
		return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{[]byte(cert)}}}}, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	before := u.Fingerprint(t.Context())
	cert = "second"
	testwait.Until(t, "it changes", func() bool { return u.Fingerprint(t.Context()) != before })
}

func TestClient_ReturnsToItsPreferredServer(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	home, other := newFakeADS(t), newFakeADS(t)
	home.fail(errUnavailable)
	cfg := config(&gatherer{}, home, other)
	cfg.Timing.Rebalance = 10 * time.Millisecond
	c, _ := run(t, cfg)
	at := func(f *fakeADS) func() bool { return func() bool { return c.Status().Server == f.addr } }
	testwait.Until(t, "it fails over", at(other))
	home.fail(nil)
	testwait.Until(t, "it returns", at(home))
	home.change(func() { home.cutOff = true })
	testwait.Until(t, "it leaves a server that receives no changes", at(other))
	testwait.Until(t, "the old streams end", func() bool {
		atHome, _ := home.openStreams()
		atOther, _ := other.openStreams()
		return atHome == 0 && atOther == 1
	})
}

func TestClient_Better(t *testing.T) {
	t.Parallel()
	type source struct {
		cutOff bool
		hops   uint32
	}
	for name, tc := range map[string]struct {
		sources []source // in the order of preference
		relay   bool
		at      int
		want    int // -1 to stay
	}{
		"at the preferred one":            {sources: []source{{}, {}}, want: -1},
		"the preferred one is cut off":    {sources: []source{{cutOff: true}, {}}, at: 1, want: -1},
		"the second best":                 {sources: []source{{cutOff: true}, {}, {}}, at: 2, want: 1},
		"nowhere to go":                   {sources: []source{{cutOff: true}, {cutOff: true}}, want: -1},
		"a gateway takes a longer route":  {sources: []source{{hops: 1}, {}}, at: 1},
		"a relay does not":                {sources: []source{{hops: 1}, {}}, relay: true, at: 1, want: -1},
		"a relay takes an equal route":    {sources: []source{{hops: 1}, {hops: 1}}, relay: true, at: 1},
		"a relay leaves a cut-off server": {sources: []source{{cutOff: true}, {hops: 1}}, relay: true, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config(&gatherer{})
			for _, s := range tc.sources {
				f := newFakeADS(t)
				f.change(func() { f.cutOff, f.hops = s.cutOff, s.hops })
				cfg.Servers = append(cfg.Servers, f.addr)
			}
			if tc.relay {
				cfg.TypeURLs = []string{RelayType}
			}
			c, err := New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			if got := slices.Index(cfg.Servers, c.better(t.Context(), cfg.Servers[tc.at])); got != tc.want {
				t.Errorf("server %d, want %d", got, tc.want)
			}
		})
	}
}
