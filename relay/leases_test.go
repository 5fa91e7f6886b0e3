package relay

import (
	"crypto/tls"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/e2e/pki"
)

func TestLease_OnlyForTheGroupOfTheCertificate(t *testing.T) {
	t.Parallel()
	ca, err := pki.New("leases")
	if err != nil {
		t.Fatal(err)
	}
	own, err := ca.Leaf("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := ca.Brief("gw", time.Hour, &url.URL{Scheme: "spiffe", Host: "example.org", Path: "/group/mine/node/gw"})
	pem := filepath.Join(t.TempDir(), "all.pem")
	if err := errors.Join(err, os.WriteFile(pem, []byte(own.CertPEM+ca.CertPEM+own.KeyPEM), 0o600)); err != nil {
		t.Fatal(err)
	}
	c := newCentre(t)
	for _, group := range []string{"mine", "other"} {
		c.group(group, nil)
		c.service(group, "a", 80)
	}
	r := newRelay(t, "r", []string{c.addr()}, func(cfg *Config) {
		cfg.Insecure, cfg.TrustDomain, cfg.TLS = false, "example.org", auth.TLSFiles{CertFile: pem, KeyFile: pem, ClientCAFile: pem}
	})
	conn, err := grpc.NewClient(r.addr(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: ca.Pool(), Certificates: []tls.Certificate{leaf.TLS}})))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	leases := musterv1.NewLeaseServiceClient(conn)
	testwait.Until(t, "the server counts the data plane", func() bool {
		resp, _ := leases.Lease(t.Context(), &musterv1.LeaseRequest{Group: "mine", Node: "gw", DataPlanes: 1})
		return resp.GetDataPlanes() == 1
	})
	for _, req := range []*musterv1.LeaseRequest{{Group: "other", Node: "gw"}, {Group: "other", Node: "gw", Relay: true}, {Group: "mine", Node: "gw-2"}} {
		if _, err := leases.Lease(t.Context(), req); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%v: %v", req, err)
		}
	}
}
