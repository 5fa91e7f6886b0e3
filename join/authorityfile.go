package join

import (
	"crypto"
	"crypto/tls"
	"fmt"
	"time"
)

// ReadAuthority reads an authority that was made elsewhere, from PEM files.
func ReadAuthority(certFile, keyFile string, now time.Time) (*Authority, error) {
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("read the certificate and key of the cluster's CA: %w", err)
	}
	cert := pair.Leaf
	key, signs := pair.PrivateKey.(crypto.Signer)
	if !signs || !cert.IsCA || len(cert.URIs) != 1 || cert.URIs[0].Scheme != "spiffe" || now.After(cert.NotAfter) {
		return nil, fmt.Errorf("%s must be a valid CA certificate with one URI, spiffe://TRUST_DOMAIN", certFile)
	}
	return newAuthority(cert, key), nil
}
