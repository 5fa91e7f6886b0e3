package failover

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/server/admin"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestConstantsAreThoseOfTheServer(t *testing.T) {
	got := [...]any{maxChanges, maxTransaction, MaxRequest, reasonOutcomeUnknown, metaAnswering, metaDiskFull}
	want := [...]any{admin.MaxChanges, admin.MaxTransaction, admin.MaxRequest, admin.ReasonOutcomeUnknown, admin.MetaAnswering, admin.MetaDiskFull}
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
	testmode.NeedLoopback(t, "127.0.0.2", "127.0.0.3")
	testmode.SkipIfShort(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv, served := grpc.NewServer(), make(chan error, 1)
	healthv1.RegisterHealthServer(srv, health.NewServer())
	go func() { served <- srv.Serve(ln) }()
	defer func() {
		srv.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()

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

// The server begins an HTTP/2 connection and then only reads, as the kernel does for a stopped process.
func TestConn_StreamNoticesAServerThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ln := bufconn.Listen(1 << 16)
		var serving sync.WaitGroup
		defer serving.Wait()
		defer ln.Close()
		serving.Go(func() {
			if conn, err := ln.Accept(); err == nil {
				defer conn.Close()
				const emptySettings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
				_, _ = io.WriteString(conn, emptySettings)
				_, _ = io.Copy(io.Discard, conn)
			}
		})
		inMemory := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return ln.DialContext(ctx) })
		c := dial(t, Config{Addresses: Addresses{{HostPort: "127.0.0.1:1"}}, dialOptions: []grpc.DialOption{inMemory}})
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		stream, err := healthv1.NewHealthClient(c).Watch(ctx, &healthv1.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if took := time.Since(began); !Retriable(err) || took < 25*time.Second || took > 30*time.Second {
			t.Errorf("got %v after %v, want the failure of a ping", err, took)
		}
	})
}

func dial(t *testing.T, cfg Config) *Conn {
	t.Helper()
	cfg.Secret = func(context.Context) (string, error) { return "", nil }
	c, err := Dial(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestRetry_RepeatsALongCallThatBreaks(t *testing.T) {
	c := dial(t, Config{Addresses: Addresses{{HostPort: "127.0.0.1:1"}}}) // never called
	synctest.Test(t, func(t *testing.T) {
		first := true
		err := c.Retry(t.Context(), func() error {
			if !first {
				return nil
			}
			first = false
			sleep.For(t.Context(), 2*retryUnreachable)
			return status.Error(codes.Unavailable, "error reading from server: EOF")
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestUnavailable_NamesARefusedClientCertificate(t *testing.T) {
	c := &Conn{cfg: Config{Addresses: Addresses{{HostPort: "a:1", TLS: true}}}}
	err := c.Unavailable(status.Error(codes.Unavailable, `connection error: desc = "error reading server preface: remote error: tls: expired certificate"`))
	if !strings.HasSuffix(err.Error(), "tls: expired certificate") {
		t.Errorf("got %v", err)
	}
}

func TestUnavailable_BlamesAFullDiskBeforeTheMissingLeader(t *testing.T) {
	st, err := status.New(codes.Unavailable, "the disk is full").WithDetails(&errdetails.ErrorInfo{Metadata: map[string]string{metaDiskFull: "true", metaAnswering: "3"}})
	if err != nil {
		t.Fatal(err)
	}
	c := &Conn{cfg: Config{Addresses: Addresses{{HostPort: "a:1"}}}}
	if got, _ := errors.AsType[*Error](c.Unavailable(st.Err())); got.Cause != DiskFull {
		t.Errorf("cause %d: %v", got.Cause, got)
	}
}
