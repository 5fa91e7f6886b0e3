package endpoints

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/testmode"
)

func TestDial_UsesTheResolver(t *testing.T) {
	testmode.NeedLoopback(t, "127.0.0.2")
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	rpc := grpc.NewServer()
	healthpb.RegisterHealthServer(rpc, health.NewServer())
	go func() { _ = rpc.Serve(ln) }()
	defer rpc.Stop()
	_, port, _ := net.SplitHostPort(ln.Addr().String())

	// The name fails, then has an address without a server, then the right one, and then fails for good.
	var lookups atomic.Int32
	r := &names.Resolver{Source: func(context.Context, string, string) ([]netip.Addr, error) {
		if ip := map[int32]string{2: "127.0.0.2", 3: "127.0.0.1"}[lookups.Add(1)]; ip != "" {
			return []netip.Addr{netip.MustParseAddr(ip)}, nil
		}
		return nil, errors.New("server misbehaving")
	}}
	defer r.Close()
	check := func(name string, wait bool) error {
		conn, err := Endpoint(name+":"+port).Dial(r, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(wait))
		return err
	}
	if err := check("cp.test", true); err != nil {
		t.Errorf("a name that moves: %v", err)
	}
	if err := check("cp.test", false); err != nil {
		t.Errorf("a new connection while DNS fails: %v", err)
	}
	if err := check("new.test", false); err == nil || !strings.Contains(err.Error(), "lookup new.test: server misbehaving") {
		t.Errorf("a new name while DNS fails: %v", err)
	}
	if err := check("proxied.invalid", false); err == nil || !strings.Contains(err.Error(), "dial tcp 127.0.0.1:1:") {
		t.Errorf("a name behind HTTPS_PROXY: %v, want an attempt at the proxy", err)
	}
}
