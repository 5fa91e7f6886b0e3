package rotation

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

type record = *musterv1.ClusterAuthority

func now() time.Time { return time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newCA returns a CA. A limited one has a path length of 0, like those that 0.2 created.
func newCA(domain string, limited bool) record {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "muster"}, URIs: []*url.URL{{Scheme: "spiffe", Host: domain}},
		NotBefore: now().Add(-time.Hour), NotAfter: now().Add(time.Hour),
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: limited,
	}
	return &musterv1.ClusterAuthority{
		Certificate: must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)),
		Key:         must(x509.MarshalPKCS8PrivateKey(key)),
	}
}

// verifies reports whether a peer with these roots accepts a leaf of signer that comes with chain.
func verifies(roots [][]byte, signer record, chain [][]byte) bool {
	ca, key := must(parse(signer)), must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "leaf"}, NotBefore: ca.cert.NotBefore, NotAfter: ca.cert.NotAfter}
	leaf := must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, template, ca.cert, key.Public(), ca.key))))
	pool := func(certs [][]byte) *x509.CertPool {
		p := x509.NewCertPool()
		for _, der := range certs {
			p.AddCert(must(x509.ParseCertificate(der)))
		}
		return p
	}
	_, err := leaf.Verify(x509.VerifyOptions{Roots: pool(roots), Intermediates: pool(chain), CurrentTime: now()})
	return err == nil
}

// connects reports whether a site with the files of one record and a server with those of another
// accept each other.
func connects(site, server record) bool {
	return verifies(Trusted(site), server, Presented(server)) && verifies(Trusted(server), site, Presented(site))
}

// joins reports whether a token that was created under one record verifies a server with another.
func joins(created, server record) bool {
	for _, der := range Presented(server) {
		if bytes.Equal(Fingerprint(der), Pin(created)) {
			return verifies([][]byte{der}, server, Presented(server))
		}
	}
	return false
}

func TestRotate_KeepsTheOldCAUntilItIsRetired(t *testing.T) {
	for _, limited := range []bool{false, true} {
		first := newCA("d", limited)
		rotated := must(Rotate(first, newCA("d", false), now()))
		if (rotated.GetPending() != nil) != limited {
			t.Fatalf("limited=%v: pending is %v", limited, rotated.GetPending())
		}
		if !connects(first, rotated) || !joins(first, rotated) || !joins(rotated, rotated) {
			t.Errorf("limited=%v: the rotation locks out a site or a token", limited)
		}
		signing := rotated
		if limited {
			signing = Promote(rotated, now())
		}
		if !connects(rotated, signing) || !joins(rotated, signing) {
			t.Errorf("limited=%v: the promotion locks out a site or a token", limited)
		}
		done := Retire(signing, now())
		if !connects(signing, done) || !joins(rotated, done) || !joins(done, done) || InProgress(done) {
			t.Errorf("limited=%v: the retirement locks out a site or a token", limited)
		}
		// The holder of the old key has seen every certificate that was presented.
		if verifies(Trusted(done), first, append(Presented(rotated), Presented(signing)...)) || joins(first, done) {
			t.Errorf("limited=%v: the retired CA is still accepted", limited)
		}
		if again := must(Rotate(done, newCA("d", false), now())); !connects(done, again) || !joins(rotated, again) {
			t.Errorf("limited=%v: a second rotation locks out a site or a token", limited)
		}
		if !ChangedAt(rotated).After(now()) || done.GetVersion() <= signing.GetVersion() {
			t.Errorf("limited=%v: versions %d, %d", limited, rotated.GetVersion(), done.GetVersion())
		}
	}
}

func TestRotate_Refuses(t *testing.T) {
	first := newCA("d", false)
	rotated := must(Rotate(first, newCA("d", false), now()))
	for want, pair := range map[string][2]record{
		"in progress":     {rotated, newCA("d", false)},
		"already used":    {Retire(rotated, now()), first},
		"trust domain":    {first, newCA("other", false)},
		"does not belong": {first, {Certificate: newCA("d", false).GetCertificate(), Key: first.GetKey()}},
		"parse":           {first, {}},
	} {
		if _, err := Rotate(pair[0], pair[1], now()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestRestore(t *testing.T) {
	first, own := newCA("d", false), newCA("d", false)
	rotated := must(Rotate(first, newCA("d", false), now()))
	done := Retire(rotated, now())
	for _, backup := range []record{nil, first, rotated, done} {
		if must(Restore(done, backup, false, now())) != done {
			t.Error("a cluster's own backup changes its CAs")
		}
	}
	fromFiles := &musterv1.ClusterAuthority{Certificate: rotated.GetCertificate(), Key: rotated.GetKey()}
	if got := must(Restore(fromFiles, rotated, false, now())); !connects(first, got) || !connects(fromFiles, got) || got.GetVersion() < rotated.GetVersion() {
		t.Error("new servers with the files of the signing CA lose the backup's rotation")
	}
	legacy := newCA("d", true)
	for i, backup := range []record{first, rotated, done, legacy, must(Rotate(legacy, newCA("d", false), now()))} {
		both := must(Restore(own, backup, false, now()))
		if !connects(backup, both) || !connects(own, both) || !joins(backup, both) || !joins(own, both) || both.GetVersion() <= backup.GetVersion() {
			t.Errorf("backup %d: the restore locks out a site or a token", i)
		}
		if connects(own, Retire(both, now())) {
			t.Errorf("backup %d: the new servers' CA outlives its retirement", i)
		}
	}
	if _, err := Restore(own, newCA("other", false), true, now()); err == nil || !strings.Contains(err.Error(), "trust_domain other") {
		t.Errorf("another trust domain: %v", err)
	}
	if _, err := Restore(legacy, first, false, now()); err == nil || !strings.Contains(err.Error(), "cannot cross-sign") {
		t.Errorf("several servers with a limited CA: %v", err)
	}
	if alone := must(Restore(legacy, first, true, now())); !connects(first, alone) || InProgress(alone) {
		t.Error("a single server with a limited CA does not take the backup's")
	}
}
