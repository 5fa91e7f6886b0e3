package join

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/atomicfile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The files of a directory with a certificate.
const (
	identityFile  = "identity.pem" // the certificate, the authority's and the key: one file, so that they change together
	authorityFile = "ca.pem"       // what the certificates of others must chain to
	tokenFile     = "token.sha256" // the hash of the join token that gave the certificate
	clusterFile   = "cluster.json" // the servers' addresses, and the version of the authorities
)

// Files returns the files in a directory with a certificate: one of the certificate and its key,
// and one of the authorities to which the certificates of others must chain.
func Files(dir string) (identity, authorities string) {
	return filepath.Join(dir, identityFile), filepath.Join(dir, authorityFile)
}

// Joined reports whether a directory has held a certificate, even if that is now damaged or missing.
func Joined(dir string) bool {
	return slices.ContainsFunc([]string{identityFile, tokenFile, clusterFile}, func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil || errors.Is(err, os.ErrPermission)
	})
}

// Identity is a process's certificate of the cluster's authority, as read from a directory. It is
// immutable.
type Identity struct {
	cert    tls.Certificate
	subject Subject
	roots   *x509.CertPool
	// identity and authorities are the content of the files.
	identity, authorities []byte
}

// Subject returns whom the certificate names.
func (id *Identity) Subject() Subject { return id.subject }

// TrustDomain returns the SPIFFE trust domain of the cluster.
func (id *Identity) TrustDomain() string { return id.cert.Leaf.URIs[0].Host }

// NotBefore returns when the certificate becomes valid.
func (id *Identity) NotBefore() time.Time { return id.cert.Leaf.NotBefore }

// Expires returns when the certificate expires.
func (id *Identity) Expires() time.Time { return id.cert.Leaf.NotAfter }

// PEM returns the content of the [Files], which they lack while the disk cannot be written. It is shared; do
// not modify it.
func (id *Identity) PEM() (identity, authorities []byte) { return id.identity, id.authorities }

// lifetime is how long the certificate is valid, from its issue on.
func (id *Identity) lifetime() time.Duration {
	return id.Expires().Sub(id.cert.Leaf.NotBefore.Add(clockSkew))
}

// RenewAt returns when to renew the certificate: after half of its life.
func (id *Identity) RenewAt() time.Time { return id.Expires().Add(-id.lifetime() / 2) }

// IssuedBy reports whether an authority signed the certificate.
func (id *Identity) IssuedBy(a *Authority) bool {
	return id.cert.Leaf.CheckSignatureFrom(a.cert) == nil
}

// Provide issues a certificate for a new key and keeps both in a directory, which it creates with
// mode 0700. If only the writing fails, it returns the identity with the error; see [Identity.Save].
func (a *Authority) Provide(dir string, to Subject, now time.Time, lifetime time.Duration) (*Identity, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	cert, err := a.Issue(to, key.Public(), now, lifetime)
	if err != nil {
		return nil, err
	}
	return keep(dir, &musterv1.JoinResponse{Certificate: cert, Authorities: a.PEM()}, key)
}

// keep writes a certificate and its key. It validates them first, so that an invalid certificate never
// replaces a working one.
func keep(dir string, resp *musterv1.JoinResponse, key *ecdsa.PrivateKey) (*Identity, error) {
	id, err := issued(resp, key)
	if err != nil {
		return nil, err
	}
	return id, id.Save(dir)
}

// issued returns the identity of a new certificate and its key.
func issued(resp *musterv1.JoinResponse, key *ecdsa.PrivateKey) (*Identity, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	id, err := parse(append(resp.GetCertificate(), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...), resp.GetAuthorities())
	if err != nil {
		return nil, fmt.Errorf("invalid new certificate: %w", err)
	}
	return id, nil
}

// Save writes those of the identity's [Files] that differ, and creates the directory with mode 0700.
func (id *Identity) Save(dir string) error {
	err := os.MkdirAll(dir, 0o700)
	if err == nil { // the authorities first: a new certificate may need them
		err = replace(filepath.Join(dir, authorityFile), id.authorities)
	}
	if err == nil {
		err = replace(filepath.Join(dir, identityFile), id.identity)
	}
	if err != nil {
		return fmt.Errorf("save a certificate: %w", err)
	}
	return nil
}

// replace writes a file of mode 0600 atomically, unless it already has the content.
func replace(file string, content []byte) error {
	if old, err := os.ReadFile(file); err == nil && bytes.Equal(old, content) {
		return nil
	}
	return atomicfile.Write(file, content, 0o600)
}

// Read reads the certificate in a directory. It may have expired.
func Read(dir string) (*Identity, error) {
	identity, err := os.ReadFile(filepath.Join(dir, identityFile))
	if err != nil {
		return nil, fmt.Errorf("read a certificate of the cluster: %w", err)
	}
	authorities, err := os.ReadFile(filepath.Join(dir, authorityFile))
	if err != nil {
		return nil, fmt.Errorf("read a certificate of the cluster: %w", err)
	}
	id, err := parse(identity, authorities)
	if err != nil {
		return nil, fmt.Errorf("read a certificate of the cluster from %s: %w", dir, err)
	}
	return id, nil
}

// salvage reads a certificate whose file of authorities is lost. It trusts the issuer, which ends
// the stored chain. It returns nil if that is not possible.
func salvage(dir string) *Identity {
	identity, _ := os.ReadFile(filepath.Join(dir, identityFile)) // without it there are no certificates
	chain := certificatesIn(identity)
	if len(chain) < 2 || chain[0].CheckSignatureFrom(chain[len(chain)-1]) != nil {
		return nil
	}
	id, _ := parse(identity, certificatePEM(chain[len(chain)-1].Raw)) // nil after an error
	return id
}

// certificatesIn returns the valid certificates in PEM text.
func certificatesIn(text []byte) (certs []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, cert)
		}
	}
	return certs
}

// trustsAnyOf reports whether the identity trusts one of some authorities, PEM.
func (id *Identity) trustsAnyOf(authorities []byte) bool {
	trusted := certificatesIn(id.authorities)
	return slices.ContainsFunc(certificatesIn(authorities), func(c *x509.Certificate) bool { return slices.ContainsFunc(trusted, c.Equal) })
}

// parse reads the PEM content of the two files of a directory.
func parse(identity, authorities []byte) (*Identity, error) {
	cert, err := tls.X509KeyPair(identity, identity)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", identityFile, err)
	}
	id := &Identity{cert: cert, roots: x509.NewCertPool(), identity: identity, authorities: authorities}
	if id.subject, err = subjectOf(cert.Leaf); err != nil {
		return nil, fmt.Errorf("%s: %w", identityFile, err)
	}
	if !id.roots.AppendCertsFromPEM(authorities) {
		return nil, fmt.Errorf("%s contains no certificate", authorityFile)
	}
	return id, nil
}

// expired reports whether the certificate has expired. A nil Identity has.
func (id *Identity) expired() bool { return id == nil || time.Now().After(id.Expires()) }

// Check returns an error if the certificate has expired or names somebody else.
func (id *Identity) Check(role musterv1.JoinRole, name string, now time.Time) error {
	if id.subject.Role != role || id.subject.ID != name {
		return fmt.Errorf("the certificate belongs to %q, not to %q", id.subject.ID, name)
	}
	if now.After(id.Expires()) {
		return fmt.Errorf("the certificate of %q expired on %s", name, id.Expires().Format(time.RFC3339))
	}
	return nil
}

// client is the configuration of a connection to a server or relay, which is known by its role
// in the cluster, whatever its address.
func (id *Identity) client() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{id.cert},
		InsecureSkipVerify: true, // VerifyConnection does it
		VerifyConnection:   func(cs tls.ConnectionState) error { return serves(cs, id.roots, id.TrustDomain(), id.subject) },
	}
}

// Upstreams returns a regular expression for the whole SPIFFE ids of the servers and relays that may serve
// a data plane.
func (id *Identity) Upstreams() string {
	return fmt.Sprintf("spiffe://%s/(server/[^/]+|relay/[^/]+(/group/%s)?)", regexp.QuoteMeta(id.TrustDomain()), regexp.QuoteMeta(id.subject.Group))
}

// serves returns an error unless the peer is a server or relay of the cluster that may serve the
// client. Whoever joins has no group yet.
func serves(cs tls.ConnectionState, roots *x509.CertPool, domain string, client Subject) error {
	leaf := cs.PeerCertificates[0]
	rest := x509.NewCertPool()
	for _, cert := range cs.PeerCertificates[1:] {
		rest.AddCert(cert)
	}
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: rest}); err != nil {
		return err
	}
	s, err := subjectOf(leaf)
	if err != nil {
		return err
	}
	if leaf.URIs[0].Host != domain || s.Role == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE {
		return fmt.Errorf("%s is neither a server nor a relay of the cluster", leaf.URIs[0])
	}
	// A relay sees the tokens that it passes on, and decides what its clients serve.
	if s.Role == musterv1.JoinRole_JOIN_ROLE_RELAY && client.Role == musterv1.JoinRole_JOIN_ROLE_SERVER {
		return fmt.Errorf("%s is a relay, and a server can only join through another server", leaf.URIs[0])
	}
	shared := func(group string) bool { return slices.Contains(strings.Split(client.Group, "/"), group) }
	if s.Group != "" && client.Group != "" && !slices.ContainsFunc(strings.Split(s.Group, "/"), shared) {
		return fmt.Errorf("%s is a relay of another group", leaf.URIs[0])
	}
	return nil
}
