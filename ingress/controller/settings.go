package controller

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// settings returns a group's settings, which may be nil, with those that the configuration replaces.
func (cfg Config) settings(stored *musterv1.Settings) *musterv1.Resource {
	s := &musterv1.Settings{}
	proto.Merge(s, stored)
	if cfg.TrustedProxies != nil {
		s.TrustedProxies = nil
		if len(cfg.TrustedProxies.Addresses) > 0 {
			s.TrustedProxies = cfg.TrustedProxies
		}
	}
	if cfg.ProxyProtocol != nil && *cfg.ProxyProtocol != s.GetProxyProtocol() { // a needless change would drain connections
		s.ProxyProtocol = cfg.ProxyProtocol
	}
	if cfg.KeepEscapedSlashes != nil && *cfg.KeepEscapedSlashes != resource.KeepsSlashes(s) {
		s.KeepEscapedSlashes = cfg.KeepEscapedSlashes
	}
	return &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: s}}
}

// selfSigned returns a certificate that no client trusts. Like that of ingress-nginx, it lets handshakes
// succeed for hosts that have no other.
func selfSigned() (*musterv1.Ssl, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "muster self-signed certificate"}, DNSNames: []string{"ingress.invalid"},
		NotBefore: time.Now().AddDate(0, 0, -1), NotAfter: time.Now().AddDate(10, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return &musterv1.Ssl{
		Cert: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})),
		Key:  string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})),
	}, nil
}
