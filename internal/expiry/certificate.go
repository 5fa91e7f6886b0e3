package expiry

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"regexp"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Describe returns what status shows of a certificate; nil for nil.
func Describe(cert *x509.Certificate) *musterv1.ClientCertificate {
	if cert == nil {
		return nil
	}
	c := &musterv1.ClientCertificate{
		NotBefore: timestamppb.New(cert.NotBefore), NotAfter: timestamppb.New(cert.NotAfter), AuthorityKeyId: cert.AuthorityKeyId,
	}
	if at, err := time.Parse(time.RFC3339Nano, cert.Subject.SerialNumber); err == nil { // see join.Subject
		c.AdmittedAt = timestamppb.New(at)
	}
	return c
}

// OfDescribed returns the life of a described certificate.
func OfDescribed(c *musterv1.ClientCertificate) Period {
	return OfCertificate(c.GetNotBefore().AsTime(), c.GetNotAfter().AsTime())
}

// Current returns the certificate that a new connection would present; nil if there is none, or
// if config is nil or fails.
func Current(config func() (*tls.Config, error)) *x509.Certificate {
	if config == nil {
		return nil
	}
	c, err := config()
	if err != nil {
		return nil
	}
	return Leaf(c)
}

// Leaf returns the first certificate of a configuration; nil if there is none.
func Leaf(c *tls.Config) *x509.Certificate {
	if c == nil || len(c.Certificates) == 0 || len(c.Certificates[0].Certificate) == 0 {
		return nil
	}
	if leaf := c.Certificates[0].Leaf; leaf != nil {
		return leaf
	}
	leaf, _ := x509.ParseCertificate(c.Certificates[0].Certificate[0]) // nil on an error
	return leaf
}

var pemCertificate = regexp.MustCompile(`-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----`)

// Find returns the well-formed PEM certificates anywhere in data, which may be binary.
func Find(data []byte) (found []*x509.Certificate) {
	for _, text := range pemCertificate.FindAll(data, -1) {
		if block, _ := pem.Decode(text); block != nil {
			if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
				found = append(found, cert)
			}
		}
	}
	return found
}
