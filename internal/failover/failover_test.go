package failover

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/server/admin"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestConstantsAreThoseOfTheServer(t *testing.T) {
	got := [...]any{maxChanges, maxTransaction, MaxRequest, reasonOutcomeUnknown, metaAnswering}
	want := [...]any{admin.MaxChanges, admin.MaxTransaction, admin.MaxRequest, admin.ReasonOutcomeUnknown, admin.MetaAnswering}
	if got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestCheckSize(t *testing.T) {
	if err := CheckSize(admin.MaxChanges, admin.MaxTransaction); err != nil {
		t.Error(err)
	}
	for _, c := range [][2]int{{admin.MaxChanges + 1, 1}, {1, admin.MaxTransaction + 1}} {
		if err := CheckSize(c[0], c[1]); err == nil || !strings.Contains(err.Error(), "at most 400000 changes and 60 MiB") {
			t.Errorf("%d changes of %d bytes: %v", c[0], c[1], err)
		}
	}
}

func TestTimeout_NamesTheLimit(t *testing.T) {
	for _, limit := range []string{"200ms", "10s", "1m", "1m30s", "10m", "2h"} {
		d, _ := time.ParseDuration(limit)
		c := &Conn{cfg: Config{Addresses: Addresses{{HostPort: "a:1"}}}}
		if got, want := c.Timeout(d).Error(), "a:1: no response within "+limit; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestConn_FollowsANameToNewAddresses(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv, served := grpc.NewServer(), make(chan error, 1)
	healthv1.RegisterHealthServer(srv, health.NewServer())
	go func() { served <- srv.Serve(ln) }()
	defer func() { srv.Stop(); <-served }()

	_, port, _ := net.SplitHostPort(ln.Addr().String())
	var lookups atomic.Int32
	c, err := Dial(t.Context(), Config{
		Addresses: Addresses{{HostPort: "muster.test:" + port}}, Timeout: DefaultTimeout,
		Secret: func(context.Context) (string, error) { return "", nil },
		Lookup: func(context.Context, string, string) ([]netip.Addr, error) {
			second := "127.0.0.1"
			if lookups.Add(1) == 1 {
				second = "127.0.0.3"
			}
			return []netip.Addr{netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr(second)}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for range 20 { // a call may give up just as the lookup succeeds
		_, err = healthv1.NewHealthClient(c).Check(t.Context(), &healthv1.HealthCheckRequest{})
		if _, gaveUp := errors.AsType[*Error](err); !gaveUp {
			break
		}
	}
	if err != nil || len(c.Servers()) != 2 {
		t.Errorf("%d servers after %d lookups: %v", len(c.Servers()), lookups.Load(), err)
	}
}
