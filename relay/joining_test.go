package relay

import (
	"context"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

func TestRelay_ServesACertificateThatCannotBeSaved(t *testing.T) {
	t.Parallel()
	const role = musterv1.JoinRole_JOIN_ROLE_RELAY
	ca, err := join.NewAuthority("example.org", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	issue := func(dir string, life time.Duration) *join.Identity {
		id, err := ca.Provide(dir, join.Subject{Role: role, ID: "r"}, time.Now(), life)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	dir := filepath.Join(t.TempDir(), "tls")
	issue(dir, time.Hour)
	renewed := issue(t.TempDir(), 2*time.Hour)
	offer := join.Offer{ID: &url.URL{Path: "/relay/r"}}
	offer.Identity, offer.Authorities = renewed.PEM()
	keeper, err := join.OpenKeeper(join.KeeperConfig{Dir: dir, Role: role, ID: "r", Source: func(_ context.Context, send func([]join.Offer, error)) error {
		send([]join.Offer{offer}, nil)
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	r := newRelay(t, "r", []string{newCentre(t).addr()}, func(cfg *Config) {
		identity, authorities := keeper.Files()
		cfg.Insecure, cfg.TrustDomain, cfg.Keeper = false, "example.org", keeper
		cfg.TLS = auth.TLSFiles{CertFile: identity, KeyFile: identity, ClientCAFile: authorities}
	})
	if r.diskBehind() {
		t.Error("the disk counts as behind before the renewal")
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir, nil, 0o600); err != nil { // nothing can be written below a file
		t.Fatal(err)
	}
	keeper.Try(t.Context())
	testwait.Until(t, "the port to have the new certificate", func() bool { return r.certs.Expires().Equal(renewed.Expires()) })
	if !r.diskBehind() {
		t.Error("the disk counts as up to date")
	}
}
