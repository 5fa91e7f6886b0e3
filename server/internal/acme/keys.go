package acme

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	acmez "github.com/mholt/acmez/v3/acme"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// newKey returns a P-256 key in PEM.
func newKey() string {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // neither call fails for this curve
	der, _ := x509.MarshalPKCS8PrivateKey(key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

func parseKey(text string) (crypto.Signer, error) {
	if block, _ := pem.Decode([]byte(text)); block != nil {
		key, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		if signer, ok := key.(crypto.Signer); ok {
			return signer, nil
		}
	}
	return nil, errors.New("a stored key cannot be read")
}

// thumbprintOf returns what data planes add to the token of a challenge; "" without an account, or with DNS-01.
func thumbprintOf(i *Issuer, account *musterv1.AcmeRecord) string {
	key, err := parseKey(account.GetKey())
	if err != nil || i.DNSCommand != "" {
		return ""
	}
	thumbprint, _ := (&acmez.Account{PrivateKey: key}).Thumbprint() // it fails only for other types of keys
	return thumbprint
}

// selfSigned returns the placeholder for a name. It keeps handshakes for the name away from other ssls, which may not ask for a
// client certificate.
func selfSigned(name string, now time.Time) claim.Secret {
	text := newKey()
	key, _ := parseKey(text)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: certificate.PlaceholderName}, DNSNames: []string{name}, NotBefore: now.Add(-day), NotAfter: now.AddDate(10, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, _ := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key) // validation has checked the name
	return claim.Secret{Source: claim.SelfSigned, Cert: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), Key: text}
}

// leafOf returns nil unless the text is a chain in PEM.
func leafOf(chain string) *x509.Certificate {
	if chains := certificate.Of(&musterv1.Ssl{Cert: chain}).Chains(); len(chains) > 0 {
		return chains[0][0]
	}
	return nil
}

// checkIssued returns the leaf of a chain from a CA, if data planes can serve it for the name.
func checkIssued(name, chain, key string, now time.Time) (*x509.Certificate, error) {
	ssl := &musterv1.Ssl{Id: "issued", Snis: []string{name}, Cert: chain, Key: key}
	problems, _ := resource.Validator{Now: now}.Resource(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: ssl}}).Warnings()
	switch leaf := leafOf(chain); {
	case len(problems) > 0:
		return nil, fmt.Errorf("the CA's certificate cannot be served: %s", problems[0].Message)
	case leaf == nil || leaf.VerifyHostname(name) != nil:
		return nil, errors.New("the CA's certificate does not cover the name")
	case now.After(leaf.NotAfter):
		return nil, fmt.Errorf("the CA's certificate %s; check the leader's clock", certificate.ExpiredAt(leaf))
	default:
		return leaf, nil
	}
}
