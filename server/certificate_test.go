package server

import (
	"context"
	"encoding/pem"
	"errors"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/rotation"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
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
	testwait.Until(t, "the cluster has a CA", func() bool { return n.srv.State().Authority() != nil })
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
	_, o, err := cfg.withCertificate(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestOwnCertificate_ReplacesOneThatIsNotValidYet(t *testing.T) {
	ca, record := newCA(t)
	other, _ := newCA(t)
	starting := func(o *ownCertificate) error { return o.start(t.Context(), record) }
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

// obstruct replaces a directory with a file, below which nothing can be written.
func obstruct(t *testing.T, dir string) {
	t.Helper()
	if err := errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
}

func TestOwnCertificate_SavesLater(t *testing.T) {
	for name, age := range map[string]time.Duration{"due": 40 * time.Minute, "expired": 2 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ca, record := newCA(t)
				o := ownIssuedAt(t, ca, time.Now().Add(-age))
				obstruct(t, o.dir)
				want := time.Now().Add(time.Hour)
				if err := o.start(t.Context(), record); err != nil || !o.served.Load().Expires().Equal(want) {
					t.Fatalf("it serves a certificate until %s, want %s: %v", o.served.Load().Expires(), want, err)
				}
				if renewed, err := o.renew(); renewed || err == nil {
					t.Errorf("while the disk fails: renewed %t, %v", renewed, err)
				}
				if err := os.Remove(o.dir); err != nil {
					t.Fatal(err)
				}
				if renewed, err := o.renew(); renewed || err != nil {
					t.Errorf("when it works again: renewed %t, %v", renewed, err)
				}
				if saved, err := join.Read(o.dir); err != nil || !saved.Expires().Equal(want) {
					t.Errorf("the disk lacks the certificate: %v", err)
				}
			})
		})
	}
}

func TestServer_ServesItsOwnCertificateUnsaved(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.Insecure, cfg.CertificateLifetime = false, 10*time.Second
	s := start(t, cfg).srv
	obstruct(t, filepath.Join(cfg.DataDir, "tls"))
	saved := s.own.served.Load().Expires()
	testwait.Until(t, "both ports have a new certificate", func() bool { return s.adminTLS.Expires().After(saved) && s.xdsTLS.Expires().After(saved) })
}

func TestServer_ServesTheKeepersCertificateUnsaved(t *testing.T) {
	ca, _ := newCA(t)
	old, renewed := ownIssuedAt(t, ca, time.Now().Add(-time.Minute)), ownIssuedAt(t, ca, time.Now()).identity
	offer := join.Offer{ID: &url.URL{Path: "/server/a"}}
	offer.Identity, offer.Authorities = renewed.PEM()
	keeper, err := join.OpenKeeper(join.KeeperConfig{
		Dir: old.dir, Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: "a",
		Source: func(_ context.Context, send func([]join.Offer, error)) error {
			send([]join.Offer{offer}, nil)
			return nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	identity, authorities := keeper.Files()
	otherIdentity, otherAuthorities := join.Files(ownIssuedAt(t, ca, time.Now().Add(-time.Minute)).dir)
	cases := []struct {
		name  string
		files auth.TLSFiles
		kept  bool
		certs *auth.TLS
	}{
		{name: "admin", files: auth.TLSFiles{CertFile: identity, KeyFile: identity}, kept: true},
		{name: "xDS", files: auth.TLSFiles{CertFile: identity, KeyFile: identity, ClientCAFile: authorities}, kept: true},
		{name: "other CAs", files: auth.TLSFiles{CertFile: identity, KeyFile: identity, ClientCAFile: otherAuthorities}},
		{name: "another certificate", files: auth.TLSFiles{CertFile: otherIdentity, KeyFile: otherIdentity}},
	}
	s := &Server{cfg: Config{Keeper: keeper, Logger: slog.New(slog.DiscardHandler)}}
	for i, c := range cases {
		ln, certs, err := s.listenTLS("127.0.0.1:0", c.files)
		if err != nil {
			t.Fatal(err)
		}
		cases[i].certs = certs
		_ = ln.Close()
	}
	obstruct(t, old.dir)
	keeper.Try(t.Context())
	for _, c := range cases {
		c.certs.Reload()
		if kept := c.certs.Expires().Equal(renewed.Expires()); kept != c.kept {
			t.Errorf("%s: has the keeper's certificate: %t, want %t", c.name, kept, c.kept)
		}
	}
}

func TestServer_RaftPortUsesAnUnsavedCertificate(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.Insecure, cfg.CertificateLifetime, cfg.RaftAddr = false, 10*time.Second, "127.0.0.1:0"
	s := start(t, cfg).srv
	obstruct(t, filepath.Join(cfg.DataDir, "tls"))
	saved := s.own.served.Load().Expires()
	testwait.Until(t, "the raft port has a new certificate", func() bool { return s.store.CertificateExpiry().After(saved) })
}

func TestOwnCertificate_ReplacesALostOneFromTheLog(t *testing.T) {
	ca, record := newCA(t)
	retired, before := newCA(t)
	record.Retired = [][]byte{rotation.Fingerprint(before.GetCertificate())}
	files := filepath.Join(t.TempDir(), "retired.pem")
	if err := os.WriteFile(files, append(retired.PEM(), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: before.GetKey()})...), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		cfg     Config
		deleted bool
	}{
		"damaged":                    {},
		"deleted, with bootstrap":    {Config{Bootstrap: true}, true},
		"deleted, with a dead token": {Config{JoinToken: join.NewToken(ca, []string{"127.0.0.1:0"}).String()}, true},
		"deleted, with old CA files": {Config{AuthorityCertFile: files, AuthorityKeyFile: files}, true},
	} {
		t.Run(name, func(t *testing.T) {
			lost, cfg := ownIssuedAt(t, ca, time.Now()), c.cfg
			cfg.ServerID, cfg.DataDir, cfg.CertificateLifetime, cfg.Logger = "a", lost.cfg.DataDir, time.Hour, lost.cfg.Logger
			identity, _ := join.Files(lost.dir)
			err := errors.Join(os.Mkdir(filepath.Join(cfg.DataDir, "raft"), 0o700), os.WriteFile(identity, nil, 0o600))
			if err == nil && c.deleted {
				err = os.RemoveAll(lost.dir)
			}
			if err != nil {
				t.Fatal(err)
			}
			revoked := time.Now()
			_, o, err := cfg.withCertificate(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := o.start(t.Context(), record); err != nil || !o.identity.IssuedBy(ca) || o.identity.Check(musterv1.JoinRole_JOIN_ROLE_SERVER, "a", time.Now()) != nil {
				t.Fatalf("it has no valid certificate of the cluster: %v", err)
			}
			if cfg.AuthorityCertFile == "" && o.identity.Subject().Admitted.After(revoked) {
				t.Error("the new certificate escapes a revocation")
			}
		})
	}
}

func TestOwnCertificate_WrongServerIDKeepsTheFiles(t *testing.T) {
	ca, _ := newCA(t)
	o := ownIssuedAt(t, ca, time.Now())
	if err := os.Mkdir(filepath.Join(o.cfg.DataDir, "raft"), 0o700); err != nil {
		t.Fatal(err)
	}
	cfg := Config{ServerID: "mistyped", Bootstrap: true, DataDir: o.cfg.DataDir, Logger: o.cfg.Logger}
	if _, _, err := cfg.withCertificate(t.Context()); err == nil || !strings.Contains(err.Error(), "correct server_id") {
		t.Errorf("got %v, want an error about server_id", err)
	}
	if id, err := join.Read(o.dir); err != nil || !id.IssuedBy(ca) {
		t.Errorf("the certificate was replaced: %v", err)
	}
}
