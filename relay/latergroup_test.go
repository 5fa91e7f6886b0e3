package relay

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// issued returns a certificate and its key, PEM, for a subject that is admitted now.
func issued(t *testing.T, ca *join.Authority, to join.Subject) []byte {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	to.Admitted = time.Now()
	chain, err := ca.Issue(to, key.Public(), time.Now(), time.Hour)
	der, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(err, keyErr); err != nil {
		t.Fatal(err)
	}
	return append(chain, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...)
}

func TestRelay_DataPlanesOfADeletedGroupGetNothingOfTheNext(t *testing.T) {
	t.Parallel()
	ca, err := join.NewAuthority("example.org", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	own := filepath.Join(t.TempDir(), "all.pem")
	if err := os.WriteFile(own, issued(t, ca, join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: "site", Hosts: []string{"127.0.0.1"}}), 0o600); err != nil {
		t.Fatal(err)
	}
	joined := func(id string) func(*dataplane.Config) {
		both := issued(t, ca, join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, ID: id, Group: "edge"})
		cert, err := tls.X509KeyPair(both, both)
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(ca.PEM())
		return func(cfg *dataplane.Config) {
			cfg.TLS = &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{cert}}
		}
	}
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "first", 1001)
	store := storeAt(t, s3(t))
	region := newRelay(t, "region", []string{c.addr()}, func(cfg *Config) { cfg.FallbackStore, cfg.WriteFallbackStore = store, true })
	dir := t.TempDir()
	serveTLS := func(cfg *Config) {
		cfg.DataDir, cfg.Insecure, cfg.TrustDomain, cfg.TLS = dir, false, "example.org", auth.TLSFiles{CertFile: own, KeyFile: own, ClientCAFile: own}
	}
	var list stall
	site := newRelay(t, "site", []string{region.addr()}, serveTLS, list.of("Attend"))
	oldCertificate, cache := joined("old"), t.TempDir()
	withCache := func(cfg *dataplane.Config) { cfg.CacheDir = cache }
	old := newPlane(t, "old", "edge", []string{site.addr()}, oldCertificate, withCache)
	testwait.Until(t, "it has the first group", old.has("first"))

	// The site's relay gets the new group's revision, but never the list that announces the group.
	// It cannot report either, so the group must be empty by then.
	c.remove("edge", "first")
	testwait.Until(t, "all have reported the empty revision", func() bool {
		list := c.planes("edge")
		return len(list.GetDataPlanes()) == 1 && list.GetDataPlanes()[0].GetRevision() == 2 && len(list.GetRelays()) == 2 &&
			!slices.ContainsFunc(list.GetRelays(), func(r *musterv1.Relay) bool { return r.GetServedRevision() != 2 })
	})
	list.Store(true)
	if _, err := c.srv.Admin().DeleteGroup(c.as(), &musterv1.DeleteGroupRequest{Group: "edge", Force: true}); err != nil {
		t.Fatal(err)
	}
	c.group("edge", nil)
	rev := c.service("edge", "second", 1001)
	refused := func(where string, p *plane) {
		t.Helper()
		testwait.Until(t, "it is refused "+where, func() bool {
			err := p.Status().LastError
			return p.has("second")() || (err != nil && strings.Contains(err.Error(), "was deleted"))
		})
		if p.has("second")() {
			t.Fatalf("%s, a data plane of the deleted group got the next one", where)
		}
		if err := p.run.stop(); err != nil {
			t.Fatal(err)
		}
	}
	refused("on its open stream", old)
	newCertificate := joined("new")
	testwait.Until(t, "the new group's data plane is served", newPlane(t, "new", "edge", []string{site.addr()}, newCertificate).has("second"))

	if err := site.run.stop(); err != nil {
		t.Fatal(err)
	}
	site = newRelay(t, "site", []string{nobody}, serveTLS)
	refused("after a restart from disk", newPlane(t, "old", "edge", []string{site.addr()}, oldCertificate))

	testwait.Until(t, "the fallback store has the new group", func() bool {
		kept, _ := store.Snapshots(t.Context(), "edge")
		return len(kept) > 0 && kept[0].Revision == rev
	})
	for _, tc := range []struct {
		name  string
		proof func(*dataplane.Config)
		gets  bool
	}{{"old-certificate", oldCertificate, false}, {"old-cache", withCache, false}, {"new-certificate", newCertificate, true}} {
		var read atomic.Pointer[dataplane.FallbackStoreRead]
		newPlane(t, tc.name, "edge", []string{nobody}, tc.proof, func(cfg *dataplane.Config) {
			cfg.FallbackStore = store
			cfg.Hooks.FallbackStoreRead = func(r dataplane.FallbackStoreRead) { read.Store(&r) }
		})
		testwait.Until(t, "it reads the fallback store", func() bool { return read.Load() != nil })
		if r := read.Load(); r.Err != nil || (r.Revision == rev) != tc.gets {
			t.Errorf("%s: read %+v from the fallback store; the new group is at %d", tc.name, r, rev)
		}
	}
}

func TestRelay_DataPlanesOfTheNextGroupGetNothingOfTheDeletedOne(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "first", 1001)
	var revisions stall
	region := newRelay(t, "region", []string{c.addr()})
	site := newRelay(t, "site", []string{region.addr()}, revisions.of("DeltaAggregatedResources"))
	agent := newRelay(t, "old", []string{site.addr()}, func(cfg *Config) { cfg.Agent = true })
	testwait.Until(t, "the agent is ready and reported", func() bool { return agent.Ready() == nil && len(c.planes("edge").GetRelays()) == 3 })
	_, before := site.groups.created("edge")

	if _, err := c.srv.Admin().DeleteGroup(c.as(), &musterv1.DeleteGroupRequest{Group: "edge", Force: true}); err != nil {
		t.Fatal(err)
	}
	c.group("edge", nil)
	waits := func(id string, r *testRelay) *plane {
		t.Helper()
		p := newPlane(t, id, "edge", []string{r.addr()})
		testwait.Until(t, id+" has a response", func() bool { return p.at(2)() || p.Status().LastError != nil })
		if p.at(2)() {
			t.Fatalf("%s got the deleted group's configuration", id)
		}
		return p
	}
	testwait.Until(t, "the relays know of the new group", func() bool {
		_, at := site.groups.created("edge")
		return at.After(before)
	})
	first, second := waits("at-the-region", region), waits("at-the-site", site)
	testwait.Until(t, "the deleted group's agent still serves its Envoy", newPlane(t, "old", "edge", []string{agent.addr()}).at(2))
	c.group("other", nil)
	late := newRelay(t, "late", []string{site.addr()})
	testwait.Until(t, "a new relay does not wait for the empty group", func() bool { return late.Ready() == nil })

	// The group is listed before its first revision arrives.
	revisions.Store(true)
	c.service("edge", "second", 1001)
	testwait.Until(t, "the region serves the new group", first.has("second"))
	third := waits("after-the-commit", site)
	revisions.Store(false)
	testwait.Until(t, "the site serves it", func() bool { return second.has("second")() && third.has("second")() })
}
