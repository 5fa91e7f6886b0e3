package join

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/rotation"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Authority is a cluster's certificate authority.
type Authority struct {
	cert *x509.Certificate
	key  crypto.Signer
	// record has the other trusted CAs and the certificates to present. It is shared.
	record *musterv1.ClusterAuthority
}

// newAuthority returns a CA that has never been rotated.
func newAuthority(cert *x509.Certificate, key crypto.Signer) *Authority {
	return &Authority{cert, key, &musterv1.ClusterAuthority{Certificate: cert.Raw}}
}

// authorityYears is how long an authority lasts. Nothing renews it.
const authorityYears = 20

// clockSkew is how far the clocks of two machines may differ.
const clockSkew = rotation.Backdate

// NewAuthority makes an authority for a SPIFFE trust domain.
func NewAuthority(trustDomain string, now time.Time) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: serial(),
		Subject:      pkix.Name{CommonName: authorityName(trustDomain), SerialNumber: rand.Text()}, // distinct from its successors
		URIs:         []*url.URL{{Scheme: "spiffe", Host: trustDomain}},
		NotBefore:    rotation.ValidFrom(now), NotAfter: now.AddDate(authorityYears, 0, 0),
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true, // no path length: it cross-signs its successor
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("create the cluster's CA: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("create the cluster's CA: %w", err)
	}
	return newAuthority(cert, key), nil
}

func authorityName(trustDomain string) string { return "muster " + trustDomain }

func serial() *big.Int {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails since Go 1.24
	return new(big.Int).SetBytes(b[:])
}

// LoadAuthority returns the authority that the cluster keeps.
func LoadAuthority(kept *musterv1.ClusterAuthority) (*Authority, error) {
	cert, err := x509.ParseCertificate(kept.GetCertificate())
	if err != nil {
		return nil, fmt.Errorf("load the cluster's CA: %w", err)
	}
	key, err := x509.ParsePKCS8PrivateKey(kept.GetKey())
	if err != nil {
		return nil, fmt.Errorf("load the cluster's CA: %w", err)
	}
	signer, ok := key.(crypto.Signer)
	if !ok || len(cert.URIs) != 1 {
		return nil, errors.New("load the cluster's CA: it is not a muster CA")
	}
	return &Authority{cert, signer, kept}, nil
}

// Kept returns the authority as the cluster keeps it.
func (a *Authority) Kept() (*musterv1.ClusterAuthority, error) {
	key, err := x509.MarshalPKCS8PrivateKey(a.key)
	kept := proto.CloneOf(a.record)
	kept.Key = key
	return kept, err
}

// TrustDomain is the SPIFFE trust domain of the authority's certificates.
func (a *Authority) TrustDomain() string { return a.cert.URIs[0].Host }

// Fingerprint is the SHA-256 of the authority's certificate.
func (a *Authority) Fingerprint() [sha256.Size]byte { return sha256.Sum256(a.cert.Raw) }

// PEM returns the authority's certificate, followed during a rotation by those of the other trusted CAs.
func (a *Authority) PEM() []byte { return chainPEM(rotation.Trusted(a.record)) }

func chainPEM(certs [][]byte) (text []byte) {
	for _, der := range certs {
		text = append(text, certificatePEM(der)...)
	}
	return text
}

func certificatePEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// Subject is whom a certificate names.
type Subject struct {
	Role musterv1.JoinRole
	ID   string
	// Group is the id of the group of a data plane or relay. A relay without one may follow all.
	Group string
	// Hosts are names and addresses at which a server is reached. Others have none: whoever trusts
	// the authority for a host name shall reach a server.
	Hosts []string
	// Admitted is when the join token of the first certificate was created. Renewals keep it, so that
	// none escapes a revocation. It stands in the serialNumber of the certificate's subject.
	Admitted time.Time
	// GroupCreated tells Group from earlier groups of its id; zero if that is not known. It stands in the
	// organizationalUnit of the certificate's subject.
	GroupCreated time.Time
}

// Name returns `data-plane/gw-1`; for a subject without an id, `all`.
func (s Subject) Name() string {
	if s.ID == "" {
		return "all"
	}
	return RoleName(s.Role) + "/" + s.ID
}

// RoleName returns `data-plane`, `relay` or `server`.
func RoleName(r musterv1.JoinRole) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(r.String(), "JOIN_ROLE_")), "_", "-")
}

// path is the path of the subject's SPIFFE id.
func (s Subject) path() string {
	switch s.Role {
	case musterv1.JoinRole_JOIN_ROLE_DATA_PLANE:
		return "/group/" + s.Group + "/node/" + s.ID
	case musterv1.JoinRole_JOIN_ROLE_RELAY:
		if s.Group != "" {
			return "/relay/" + s.ID + "/group/" + s.Group
		}
		return "/relay/" + s.ID
	}
	return "/server/" + s.ID
}

// Issue signs a certificate for a key. It returns the certificate and the chain to present with it, PEM.
// The authority's own certificate comes last.
func (a *Authority) Issue(to Subject, key crypto.PublicKey, now time.Time, lifetime time.Duration) ([]byte, error) {
	// The date shows that the holder has the current CAs, even if this server's clock is behind.
	if changed := rotation.ChangedAt(a.record); now.Before(changed) && changed.Sub(now) < clockSkew/2 {
		now = changed
	}
	template := &x509.Certificate{
		SerialNumber: serial(),
		Subject:      pkix.Name{CommonName: to.ID},
		URIs:         []*url.URL{{Scheme: "spiffe", Host: a.TrustDomain(), Path: to.path()}},
		NotBefore:    now.Add(-clockSkew), NotAfter: now.Add(lifetime),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	if len(to.ID) > 64 {
		template.Subject = pkix.Name{} // the limit of a common name
	}
	if !to.Admitted.IsZero() {
		template.Subject.SerialNumber = to.Admitted.UTC().Format(time.RFC3339Nano)
	}
	if !to.GroupCreated.IsZero() {
		template.Subject.OrganizationalUnit = []string{groupCreatedPrefix + to.GroupCreated.UTC().Format(time.RFC3339Nano)}
	}
	if to.Role == musterv1.JoinRole_JOIN_ROLE_SERVER {
		for _, h := range to.Hosts {
			if ip := net.ParseIP(h); ip != nil {
				template.IPAddresses = append(template.IPAddresses, ip)
			} else {
				template.DNSNames = append(template.DNSNames, h)
			}
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign a certificate for %s: %w", to.path(), err)
	}
	return append(certificatePEM(der), chainPEM(rotation.Presented(a.record))...), nil
}

// SubjectOf returns whom a certificate of a trusted CA names, if it is valid.
func (a *Authority) SubjectOf(cert *x509.Certificate, now time.Time) (Subject, error) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(a.PEM())
	if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		return Subject{}, err
	}
	s, err := subjectOf(cert)
	// An imported CA may also sign for other trust domains.
	if err == nil && cert.URIs[0].Host != a.TrustDomain() {
		return Subject{}, fmt.Errorf("%s is not in trust domain %s", cert.URIs[0], a.TrustDomain())
	}
	return s, err
}

// subjectOf reads whom a certificate names, without verifying it.
func subjectOf(cert *x509.Certificate) (Subject, error) {
	if len(cert.URIs) != 1 {
		return Subject{}, errors.New("the certificate must have exactly one URI SAN")
	}
	s := subjectAt(cert.URIs[0].Path)
	if s.ID == "" || cert.URIs[0].Scheme != "spiffe" {
		return s, fmt.Errorf("the certificate's URI %q is not a muster identity", cert.URIs[0])
	}
	s.Admitted, _ = admission(cert)
	s.GroupCreated = groupCreated(cert)
	s.Hosts = cert.DNSNames
	for _, ip := range cert.IPAddresses {
		s.Hosts = append(s.Hosts, ip.String())
	}
	return s, nil
}

// subjectAt is the inverse of [Subject.path]. For other paths the subject has no id.
func subjectAt(path string) (s Subject) {
	role, rest, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	switch role {
	case "group":
		s.Role = musterv1.JoinRole_JOIN_ROLE_DATA_PLANE
		s.Group, s.ID, _ = strings.Cut(rest, "/node/")
	case "relay":
		s.Role = musterv1.JoinRole_JOIN_ROLE_RELAY
		s.ID, s.Group, _ = strings.Cut(rest, "/group/")
	case "server":
		s.Role, s.ID = musterv1.JoinRole_JOIN_ROLE_SERVER, rest
	}
	return s
}
