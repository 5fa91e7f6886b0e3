package spire

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestSource_RefusesInvalidAddress(t *testing.T) {
	if _, err := Source("/run/spire/agent.sock"); err == nil {
		t.Error("an address without a scheme was accepted")
	}
}

func TestOffers_TrustOnlyTheOwnDomain(t *testing.T) {
	ca, federated := must(join.NewAuthority("example.com", time.Now())), must(join.NewAuthority("example.org", time.Now()))
	bundle := func(a *join.Authority) *x509bundle.Bundle {
		return must(x509bundle.Parse(spiffeid.RequireTrustDomainFromString(a.TrustDomain()), a.PEM()))
	}
	dir := t.TempDir()
	must(ca.Provide(dir, join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_RELAY, ID: "r"}, time.Now(), time.Hour))
	file, _ := join.Files(dir)
	pair := must(tls.LoadX509KeyPair(file, file))
	svid := &x509svid.SVID{ID: must(spiffeid.FromURI(pair.Leaf.URIs[0])), Certificates: []*x509.Certificate{pair.Leaf}, PrivateKey: pair.PrivateKey.(crypto.Signer)}

	got, err := offers(&workloadapi.X509Context{SVIDs: []*x509svid.SVID{svid}, Bundles: x509bundle.NewSet(bundle(federated), bundle(ca))})
	if err != nil || len(got) != 1 || !bytes.Equal(got[0].Authorities, ca.PEM()) {
		t.Errorf("with a federated bundle: %d offers, %v; want one with only the own CA", len(got), err)
	}
	for name, c := range map[string]*workloadapi.X509Context{
		"only a federated bundle": {SVIDs: []*x509svid.SVID{svid}, Bundles: x509bundle.NewSet(bundle(federated))},
		"no certificate":          {SVIDs: []*x509svid.SVID{{ID: svid.ID}}, Bundles: x509bundle.NewSet(bundle(ca))},
	} {
		if _, err := offers(c); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
