package endpoints

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/internal/names"
)

func TestMain(m *testing.M) {
	// net/http reads these once.
	if err := errors.Join(os.Setenv("HTTPS_PROXY", "http://proxy.invalid:1"), os.Setenv("NO_PROXY", ".test")); err != nil {
		panic(err)
	}
	ResolveProxies(&names.Resolver{Source: func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	}})
	m.Run()
}

func TestResolve(t *testing.T) {
	r := &names.Resolver{Source: func(_ context.Context, _, host string) ([]netip.Addr, error) {
		ip := netip.MustParseAddr
		switch host {
		case "one.test":
			return []netip.Addr{ip("127.0.0.1"), ip("::ffff:127.0.0.1")}, nil
		case "none.test":
			return nil, errors.New("no such host")
		}
		return []netip.Addr{ip("::1"), ip("127.0.0.2"), ip("127.0.0.1")}, nil
	}}
	for _, target := range []string{"cp.test:1", "dns:///cp.test:1"} {
		want := []Endpoint{Endpoint(target + " (127.0.0.1:1)"), Endpoint(target + " (127.0.0.2:1)"), Endpoint(target + " ([::1]:1)"), "127.0.0.9:1"}
		if got := Resolve(t.Context(), r, []string{target, "127.0.0.9:1", target}); !slices.Equal(got, want) || got[0].Target() != target {
			t.Errorf("%s: %q, want %q", target, got, want)
		}
	}
	for _, target := range []string{"one.test:1", "none.test:1", "localhost:1", "[::1]:1", "unix:socket", "passthrough:///cp.test:1", "proxied.invalid:1"} {
		if got := Resolve(t.Context(), r, []string{target}); !slices.Equal(got, []Endpoint{Endpoint(target)}) {
			t.Errorf("%s: %q, want it unchanged", target, got)
		}
	}
}

func TestDial_VerifiesTheName(t *testing.T) {
	rpc := grpc.NewServer()
	healthpb.RegisterHealthServer(rpc, health.NewServer())
	srv := httptest.NewUnstartedServer(http.HandlerFunc(rpc.ServeHTTP))
	srv.EnableHTTP2 = true
	srv.StartTLS() // with a certificate for example.com and 127.0.0.1
	defer srv.Close()
	roots := x509.NewCertPool()
	roots.AddCert(srv.Certificate())
	check := func(name string) error {
		conn, err := Endpoint(name+":1 ("+srv.Listener.Addr().String()+")").Dial(new(names.Resolver), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: roots})))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		_, err = healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{})
		return err
	}
	if err := check("example.com"); err != nil {
		t.Errorf("the certificate's name: %v", err)
	}
	if err := check("other.test"); err == nil || !strings.Contains(err.Error(), "not other.test") {
		t.Errorf("another name: %v", err)
	}
}
