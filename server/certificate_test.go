package server

import (
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestConfig_HostsReportsAFailedListing(t *testing.T) {
	cfg := Config{AdminAddr: ":7443", Hosts: []string{"a.test", "0:0::2"}}
	denied := errors.New("denied")
	hosts, err := cfg.hosts(func() ([]net.Addr, error) { return nil, denied })
	if !errors.Is(err, denied) || !slices.Contains(hosts, "a.test") || !slices.Contains(hosts, "::2") {
		t.Errorf("got %v, %v", hosts, err)
	}
}

func TestRotateAuthority_RetryStartsNoSecondRotation(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.Insecure = false
	n := start(t, cfg)
	eventually(t, "the cluster has a CA", func() bool { return n.srv.State().Authority() != nil })
	_, authorities := join.Files(filepath.Join(cfg.DataDir, "tls"))
	creds, err := credentials.NewClientTLSFromFile(authorities, "")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient(n.srv.AdminAddr().String(), grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	client := musterv1.NewAuthorityServiceClient(conn)
	for range 2 {
		resp, err := client.RotateAuthority(n.ctx(), &musterv1.RotateAuthorityRequest{RequestId: "first"})
		if err != nil || len(resp.GetStatus().GetAuthorities()) != 2 {
			t.Fatalf("got %v, %v", resp, err)
		}
	}
	if _, err := client.RotateAuthority(n.ctx(), &musterv1.RotateAuthorityRequest{RequestId: "second"}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("another rotation: %v", err)
	}
}

// newCA returns an authority that has been valid for a day, and its record.
func newCA(t *testing.T) (*join.Authority, *musterv1.ClusterAuthority) {
	t.Helper()
	ca, err := join.NewAuthority(DefaultTrustDomain, time.Now().Add(-24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	record, err := ca.Kept()
	if err != nil {
		t.Fatal(err)
	}
	return ca, record
}

// ownIssuedAt returns the certificate of a server that starts with one of an hour's lifetime on disk.
func ownIssuedAt(t *testing.T, by *join.Authority, at time.Time) *ownCertificate {
	t.Helper()
	cfg := Config{ServerID: "a", DataDir: t.TempDir(), CertificateLifetime: time.Hour, Logger: slog.New(slog.DiscardHandler)}
	hosts, _ := cfg.hosts(net.InterfaceAddrs) // the server has the same, even after an error
	to := join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: cfg.ServerID, Hosts: hosts}
	if _, err := by.Provide(filepath.Join(cfg.DataDir, "tls"), to, at, cfg.CertificateLifetime); err != nil {
		t.Fatal(err)
	}
	_, o, err := cfg.withCertificate()
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestOwnCertificate_ReplacesOneThatIsNotValidYet(t *testing.T) {
	ca, record := newCA(t)
	other, _ := newCA(t)
	starting := func(o *ownCertificate) error { return o.start(record) }
	running := func(o *ownCertificate) error {
		if err := o.follow(record); err != nil {
			return err
		}
		_, err := o.renew()
		return err
	}
	for name, c := range map[string]struct {
		by       *join.Authority
		ahead    time.Duration
		check    func(*ownCertificate) error
		replaced bool
	}{
		"at the start":              {ca, 48 * time.Hour, starting, true},
		"while running":             {ca, 48 * time.Hour, running, true},
		"of another CA":             {other, 48 * time.Hour, starting, true},
		"within the tolerated skew": {ca, time.Minute, starting, false},
		"newer than the log":        {other, time.Minute, starting, false},
	} {
		t.Run(name, func(t *testing.T) {
			o := ownIssuedAt(t, c.by, time.Now().Add(c.ahead))
			before := o.identity
			if err := c.check(o); err != nil {
				t.Fatal(err)
			}
			if replaced := o.identity != before; replaced != c.replaced || o.identity.NotBefore().After(time.Now()) {
				t.Errorf("replaced: %t, want %t; valid from %s", replaced, c.replaced, o.identity.NotBefore())
			}
			if renewed, err := o.renew(); renewed || err != nil {
				t.Errorf("renewed again: %t, %v", renewed, err)
			}
		})
	}
}
