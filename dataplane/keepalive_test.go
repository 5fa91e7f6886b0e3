package dataplane

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"

	"github.com/musterhq/muster/internal/pace"
)

// freezingConn delivers nothing once frozen is set.
type freezingConn struct {
	net.Conn
	frozen *atomic.Bool
}

func (c freezingConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.frozen.Load() {
			return n, err
		}
	}
}

// pingedServer returns the configuration of a client whose server allows as many pings as muster's do, and the number of streams that it has left.
func pingedServer(t *testing.T, clusters []string, link func(net.Conn) net.Conn) (Config, *atomic.Int64) {
	t.Helper()
	ads := &fakeADS{addr: "127.0.0.1:1", epoch: 1, revision: 1, content: map[string][]string{}, streams: map[*fakeStream]bool{}}
	t.Cleanup(ads.receivers.Wait)
	ads.set(map[string][]string{ClusterType: clusters})
	serverTLS, clientTLS := selfSigned(t)
	ln := bufconn.Listen(32 << 10)
	serveADSOn(t, ln, ads, grpc.Creds(credentials.NewTLS(serverTLS)), grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}))
	cfg, left := config(&gatherer{}, ads), &atomic.Int64{}
	cfg.Insecure, cfg.TLS, cfg.Timing = false, clientTLS, Timing{}
	cfg.Hooks.Disconnected = func(string, error) { left.Add(1) }
	cfg.Hooks.Unreachable = cfg.Hooks.Disconnected
	cfg.DialOptions = []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		c, err := ln.DialContext(ctx)
		return link(c), err
	})}
	return cfg, left
}

func TestKeepalive_LeavesOnlyAFrozenServer(t *testing.T) {
	for _, idle := range []time.Duration{time.Second, time.Hour + time.Millisecond, time.Hour + 9*time.Second} {
		t.Run(fmt.Sprint("after ", idle), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var frozen atomic.Bool
				cfg, left := pingedServer(t, []string{"a@1.1.aaaaaaaa"}, func(c net.Conn) net.Conn { return freezingConn{c, &frozen} })
				c, _ := run(t, cfg)
				time.Sleep(idle)
				if !c.Status().Configured || left.Load() > 0 {
					t.Fatalf("an idle server was left: %v", c.Status().LastError)
				}
				frozen.Store(true)
				time.Sleep(20 * time.Second)
				if left.Load() == 0 {
					t.Error("the frozen server was not left")
				}
			})
		})
	}
}

func TestKeepalive_StaysOnTheSlowestLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := strings.Repeat("x", 200_000) + "@1.1.aaaaaaaa"
		cfg, left := pingedServer(t, []string{large}, func(c net.Conn) net.Conn { return slowConn{c, pace.LeastRate * 11 / 10} })
		c, _ := run(t, cfg)
		time.Sleep(10 * time.Minute)
		if !c.Status().Configured || left.Load() > 0 {
			t.Errorf("the stream was left: %v", c.Status().LastError)
		}
	})
}
