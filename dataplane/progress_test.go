package dataplane

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/test/bufconn"

	"github.com/musterhq/muster/internal/pace"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
)

// wedged takes streams and reads nothing, as a handler that hangs does. Its transport
// answers pings.
type wedged struct {
	discoveryv3.UnimplementedAggregatedDiscoveryServiceServer
}

func (wedged) DeltaAggregatedResources(s discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesServer) error {
	<-s.Context().Done()
	return nil
}

func serveADS(t *testing.T, ads discoveryv3.AggregatedDiscoveryServiceServer, options ...grpc.ServerOption) (addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	serveADSOn(t, ln, ads, options...)
	return ln.Addr().String()
}

func serveADSOn(t *testing.T, ln net.Listener, ads discoveryv3.AggregatedDiscoveryServiceServer, options ...grpc.ServerOption) {
	t.Helper()
	server := grpc.NewServer(append(options, grpc.WaitForHandlers(true))...)
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(server, ads)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(ln) }) // ends with Stop
	t.Cleanup(func() {
		server.Stop()
		serving.Wait()
	})
}

func TestClient_LeavesServerThatDoesNotRead(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	good := newFakeADS(t)
	var entries []string
	for i := range 5000 { // their versions are more than a stream takes unread
		entries = append(entries, fmt.Sprintf("%s-%d@1.1.aaaaaaaa", strings.Repeat("service", 4), i))
	}
	good.set(map[string][]string{ClusterType: entries})
	cfg := config(&gatherer{}, good)
	cfg.CacheDir = t.TempDir()
	c, stop := run(t, cfg)
	testwait.Until(t, "configured", func() bool { return c.Status().Configured })
	stop()
	cfg.Servers = []string{serveADS(t, wedged{}), good.addr}
	cfg.Timing.FirstResponse = 2 * time.Second // the other server must make it on a busy machine
	c, _ = run(t, cfg)
	testwait.Until(t, "the other serves", func() bool { return c.Status().Server == good.addr })
}

// stuck is a stream on which nothing can be sent.
type stuck struct {
	adsStream
	end chan struct{}
}

func (s stuck) Send(*discoveryv3.DeltaDiscoveryRequest) error {
	<-s.end
	return nil
}

func TestClient_EndsBlockedSends(t *testing.T) {
	for what, test := range map[string]struct {
		during func(*Client, *traffic)
		after  time.Duration
		kept   bool
	}{
		"after the time for an answer":     {after: 15 * time.Second},
		"later while a slow link takes it": {func(_ *Client, link *traffic) { time.Sleep(10 * time.Second); link.out.Add(15 * leastRate) }, 30 * time.Second, false},
		"for what the fallback store has": {func(c *Client, _ *traffic) {
			time.Sleep(time.Second)
			c.searching.found <- emptyState()
		}, time.Second, true},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := config(&gatherer{})
				cfg.Servers, cfg.Timing = []string{"nowhere"}, Timing{}
				c, err := New(cfg)
				if err != nil {
					t.Fatal(err)
				}
				c.searching = &storeSearch{cancel: func() {}, found: make(chan *State)}
				var tasks sync.WaitGroup
				var conn sharedConn
				end := make(chan struct{})
				if test.during != nil {
					tasks.Go(func() { test.during(c, &conn.traffic) })
				}
				began := time.Now()
				kept, err := c.send(openStream{stuck{end: end}, &conn, &tasks}, &discoveryv3.DeltaDiscoveryRequest{})
				if took := time.Since(began); took != test.after || (kept != nil) != test.kept || !test.kept && !errors.Is(err, errUnread) {
					t.Errorf("after %v: %v, %v", took, kept, err)
				}
				close(end)
				tasks.Wait()
			})
		})
	}
}

// slowConn reads at a rate.
type slowConn struct {
	net.Conn
	rate int // bytes a second
}

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), c.rate/50)])
	time.Sleep(time.Duration(n) * time.Second / time.Duration(c.rate))
	return n, err
}

func selfSigned(t *testing.T) (*tls.Config, *tls.Config) {
	t.Helper()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, pub, key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(cert)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}, &tls.Config{RootCAs: roots}
}

// The link takes four times as long for the large response as the client waits for a
// server that sends nothing.
func TestProgress_SlowLinkExtendsTimeouts(t *testing.T) {
	large := strings.Repeat("x", 200_000) + "@1.1.aaaaaaaa" // in its name and in its body
	serverTLS, clientTLS := selfSigned(t)
	for what, test := range map[string]struct {
		content map[string][]string
		tls     bool
	}{
		"as the first response":  {content: map[string][]string{ClusterType: {large}}},
		"after a small response": {content: map[string][]string{ClusterType: {"a@1.1.aaaaaaaa"}, ListenerType: {large}}},
		"with TLS":               {content: map[string][]string{ClusterType: {large}}, tls: true},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ads := &fakeADS{addr: "127.0.0.1:1", epoch: 1, revision: 1, content: map[string][]string{}, streams: map[*fakeStream]bool{}}
				t.Cleanup(ads.receivers.Wait)
				ads.set(test.content)
				cfg := config(&gatherer{}, ads)
				var options []grpc.ServerOption
				if test.tls {
					options = append(options, grpc.Creds(credentials.NewTLS(serverTLS)))
					cfg.Insecure, cfg.TLS = false, clientTLS
				}
				ln := bufconn.Listen(1 << 20)
				serveADSOn(t, ln, ads, options...)
				cfg.Timing.FirstResponse, cfg.Timing.Incomplete = 250*time.Millisecond, 250*time.Millisecond
				cfg.Timing.Manifest = 250 * time.Millisecond
				var left atomic.Int64
				cfg.Hooks.Disconnected = func(string, error) { left.Add(1) }
				cfg.Hooks.Unreachable = cfg.Hooks.Disconnected
				cfg.DialOptions = []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
					c, err := ln.DialContext(ctx)
					return slowConn{c, 400_000}, err
				})}
				c, _ := run(t, cfg)
				testwait.Until(t, "configured", func() bool { return c.Status().Configured || left.Load() > 0 })
				if left.Load() > 0 {
					t.Errorf("the stream was left: %v", c.Status().LastError)
				}
			})
		})
	}
}

func TestProgress_PingsDoNotExtendTimeouts(t *testing.T) {
	var passed atomic.Int64
	p := newProgress(&passed)
	for _, test := range []struct {
		bytes  int64
		waited time.Duration
		want   bool
	}{
		{0, time.Second, false}, {200, 15 * time.Second, false}, {200, time.Millisecond, false},
		{15 * leastRate, 15 * time.Second, true}, {14 * leastRate, 15 * time.Second, false}, {leastBytes, time.Millisecond, true},
	} {
		passed.Add(test.bytes)
		if got := p.enough(test.waited); got != test.want {
			t.Errorf("%d bytes in %v: %v", test.bytes, test.waited, got)
		}
	}
	p.reset()
	waits := 0
	for passed.Add(1 << 20); p.enough(time.Second); passed.Add(1 << 20) {
		waits++
	}
	if waits != int(pace.MostExtension/time.Second)-1 {
		t.Errorf("a mute stream on a busy connection is left after %d waits", waits)
	}
}
