package join

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/rotation"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// proofPath is the path of the URI in the proof of some CAs, PEM. No [Subject] has such a path.
func proofPath(authorities []byte, version uint64) string {
	return fmt.Sprintf("/authorities/%d/%x", version, sha256.Sum256(authorities))
}

// Proof returns the signature of [Authority.PEM] and its version, which keeps a relay from changing them. It
// is a certificate with the chain of a server's, so whoever can verify the servers can verify it.
func (a *Authority) Proof() ([]byte, error) {
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: serial(),
		Subject:      pkix.Name{CommonName: "trusted CAs"},
		URIs:         []*url.URL{{Scheme: "spiffe", Host: a.TrustDomain(), Path: proofPath(a.PEM(), a.record.GetVersion())}},
		NotBefore:    time.Unix(0, 0), NotAfter: a.cert.NotAfter,
	}, a.cert, a.key.Public(), a.key)
	if err != nil {
		return nil, fmt.Errorf("sign the trusted CAs: %w", err)
	}
	return append(certificatePEM(der), chainPEM(rotation.Presented(a.record))...), nil
}

// checkProof returns an error unless a CA that is already trusted vouches for authorities, PEM, and for the
// version in info.
func checkProof(trusted []*x509.Certificate, authorities []byte, info *musterv1.ClusterInfo) error {
	proof := certificatesIn(info.GetAuthoritiesProof())
	if len(proof) == 0 {
		return errors.New("the peer sent CAs without the cluster's signature")
	}
	if uris := proof[0].URIs; len(uris) != 1 || uris[0].Path != proofPath(authorities, info.GetAuthoritiesVersion()) {
		return errors.New("the peer sent other CAs than those that the cluster signed")
	}
	if _, err := proof[0].Verify(x509.VerifyOptions{
		Roots: poolOf(trusted), Intermediates: poolOf(proof[1:]), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}); err != nil {
		return fmt.Errorf("the peer sent CAs that no trusted CA has signed: %w", err)
	}
	return nil
}

func poolOf(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range certs {
		pool.AddCert(cert)
	}
	return pool
}

// checkIssued returns an error unless the cluster, and not a relay on the way, made a new identity for this process.
func (k *Keeper) checkIssued(trusted []*x509.Certificate, id *Identity, info *musterv1.ClusterInfo) error {
	if err := checkProof(trusted, id.authorities, info); err != nil {
		return err
	}
	if !slices.ContainsFunc(certificatesIn(id.authorities), func(ca *x509.Certificate) bool { return id.cert.Leaf.CheckSignatureFrom(ca) == nil }) {
		return errors.New("the peer sent a certificate of another CA")
	}
	return id.Check(k.cfg.Role, k.cfg.ID, time.Time{})
}
