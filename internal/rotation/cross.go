package rotation

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// issuer is a CA with its key.
type issuer struct {
	cert *x509.Certificate
	key  crypto.Signer
}

func parse(ca *musterv1.ClusterAuthority) (issuer, error) {
	cert, err := x509.ParseCertificate(ca.GetCertificate())
	if err != nil {
		return issuer{}, fmt.Errorf("parse a CA certificate: %w", err)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(ca.GetKey())
	if err != nil {
		return issuer{}, fmt.Errorf("parse a CA key: %w", err)
	}
	signs := cert.IsCA && (cert.KeyUsage == 0 || cert.KeyUsage&x509.KeyUsageCertSign != 0)
	if !signs || len(cert.URIs) != 1 || cert.URIs[0].Scheme != "spiffe" {
		return issuer{}, errors.New("the certificate must be a CA certificate with one URI, spiffe://TRUST_DOMAIN")
	}
	key, isSigner := parsed.(crypto.Signer)
	public, compares := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	if !isSigner || !compares || !public.Equal(key.Public()) {
		return issuer{}, errors.New("the key does not belong to the CA certificate")
	}
	return issuer{cert, key}, nil
}

func parsePair(a, b *musterv1.ClusterAuthority) (first, second issuer, err error) {
	if first, err = parse(a); err == nil {
		second, err = parse(b)
	}
	return first, second, err
}

func (i issuer) domain() string { return i.cert.URIs[0].Host }

// canCrossSign reports whether verifiers accept intermediates below the CA. Any limit counts as none
// allowed, because a restore can make the path longer than one.
func (i issuer) canCrossSign() bool { return i.cert.MaxPathLen < 0 }

// crossSign certifies the name and key of another CA, also for peers whose clock is before its start.
func (i issuer) crossSign(other issuer) ([]byte, error) {
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		RawSubject: other.cert.RawSubject, SubjectKeyId: other.cert.SubjectKeyId, AuthorityKeyId: i.cert.SubjectKeyId,
		URIs: other.cert.URIs, NotBefore: i.cert.NotBefore, NotAfter: other.cert.NotAfter,
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true,
	}, i.cert, other.cert.PublicKey, i.key)
	if err != nil {
		return nil, fmt.Errorf("cross-sign a CA: %w", err)
	}
	return der, nil
}

// bridge creates a root that certifies two CAs, and discards its key. It returns a cross-certificate
// and the root for each.
func bridge(a, b issuer, now time.Time) (forA, forB [][]byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "muster join tokens", SerialNumber: rand.Text()},
		URIs:    b.cert.URIs, NotBefore: ValidFrom(now), NotAfter: b.cert.NotAfter,
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, fmt.Errorf("create a root for join tokens: %w", err)
	}
	root := issuer{key: key}
	if root.cert, err = x509.ParseCertificate(der); err != nil {
		return nil, nil, err
	}
	crossA, errA := root.crossSign(a)
	crossB, errB := root.crossSign(b)
	return [][]byte{crossA, der}, [][]byte{crossB, der}, errors.Join(errA, errB)
}
