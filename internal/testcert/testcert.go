package testcert

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"testing"
	"time"
)

// Pair is a certificate and its key, in PEM.
type Pair struct{ Cert, Key string }

// New returns a certificate with a common name and DNS names, which has been valid for a year and ends after life from now.
func New(t testing.TB, life time.Duration, commonName string, names ...string) Pair {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: commonName}, DNSNames: names, NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().Add(life)}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certErr, keyErr); err != nil {
		t.Fatal(err)
	}
	return Pair{string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))}
}

// Fields returns the pair as fields of a YAML flow mapping. The prefix of their names is "" for an ssl, and "client_" for an upstream.
func (p Pair) Fields(prefix string) string {
	return fmt.Sprintf("%scert: %q, %[1]skey: %[3]q", prefix, p.Cert, p.Key)
}
