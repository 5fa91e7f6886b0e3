package certificate

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Chains are the parsed certificates of a slot. Each chain begins with its leaf.
type Chains [][]*x509.Certificate

// Chains parses the slot's certificates. It returns none if one of them is not PEM, such as a reference to a secret.
func (s Slot) Chains() (chains Chains) {
	for _, text := range s.Certs() {
		chain := parse(text)
		if len(chain) == 0 {
			return nil
		}
		chains = append(chains, chain)
	}
	return chains
}

// Authorities parses a bundle of CAs, each as a chain of its own.
func Authorities(text string) Chains { return slices.Collect(slices.Chunk(parse(text), 1)) }

// parse returns no certificates on an error, which validation reports.
func parse(text string) []*x509.Certificate {
	var der []byte
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		der = append(der, block.Bytes...)
	}
	certs, _ := x509.ParseCertificates(der)
	return certs
}

// Valid returns the chains whose leaves have not expired.
func (c Chains) Valid(now time.Time) Chains {
	return slices.DeleteFunc(slices.Clone(c), func(chain []*x509.Certificate) bool { return now.After(chain[0].NotAfter) })
}

// Covers reports whether clients accept one of the leaves for a server name, as in RFC 9525: a wildcard stands for one whole
// label, and the common name does not count. Only the same wildcard covers a name with one. Anything covers "*".
func (c Chains) Covers(name string) bool {
	return slices.ContainsFunc(c, func(chain []*x509.Certificate) bool { return name == "*" || chain[0].VerifyHostname(name) == nil })
}

// Expired returns a certificate that has expired and that known lacks, or nil. So a chain may keep an expired cross-signed root.
func (c Chains) Expired(now time.Time, known Chains) *x509.Certificate {
	for _, cert := range slices.Concat(c...) {
		if now.After(cert.NotAfter) && !slices.ContainsFunc(slices.Concat(known...), cert.Equal) {
			return cert
		}
	}
	return nil
}

// ExpiredInPlaceOf returns an expired certificate that the chains would bring in place of a valid one, or nil.
func (c Chains) ExpiredInPlaceOf(previous Chains, now time.Time) *x509.Certificate {
	if len(previous.Valid(now)) == 0 {
		return nil
	}
	if len(c.Valid(now)) < min(len(c), len(previous.Valid(now))) { // a leaf may have been kept beside its successor
		return c[slices.IndexFunc(c, func(chain []*x509.Certificate) bool { return now.After(chain[0].NotAfter) })][0]
	}
	return c.Expired(now, previous)
}

// SameSubject reports whether the first leaves of both identify the same client.
func (c Chains) SameSubject(other Chains) bool {
	if len(c) == 0 || len(other) == 0 {
		return false
	}
	a, b := c[0][0], other[0][0]
	return bytes.Equal(a.RawSubject, b.RawSubject) && slices.Equal(a.DNSNames, b.DNSNames) && fmt.Sprint(a.URIs) == fmt.Sprint(b.URIs)
}

// ExpiredAt says when a certificate expired, as the end of a sentence about it.
func ExpiredAt(cert *x509.Certificate) string {
	return "expired at " + cert.NotAfter.UTC().Format(time.RFC3339)
}

// PlaceholderName is the common name of the self-signed certificate that a name has until its ACME issuer has sent one.
const PlaceholderName = "muster: no certificate yet"

// IsPlaceholder reports whether a certificate has [PlaceholderName]. No client accepts it, whatever its dates say.
func IsPlaceholder(cert *x509.Certificate) bool { return cert.Subject.CommonName == PlaceholderName }

// Served reports whether data planes present an ssl, which may be nil, to clients.
func Served(ssl *musterv1.Ssl) bool {
	return ssl != nil && ssl.GetType() != "client" && (ssl.Status == nil || ssl.GetStatus() != 0)
}

// Uncovered returns the snis that none of a served ssl's certificates covers; none if those cannot be parsed.
func Uncovered(ssl *musterv1.Ssl) []string {
	if !Served(ssl) {
		return nil
	}
	chains := Of(ssl).Chains()
	if chains == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(ssl.GetSnis()), chains.Covers)
}

// CoverageHint says what to do about [CoverageWarning].
const CoverageHint = "use a certificate with each of the snis as a subject alternative name, or correct the snis"

// CoverageWarning describes what [Uncovered] returns; "" for no names.
func CoverageWarning(ssl *musterv1.Ssl) string {
	if names := Uncovered(ssl); len(names) > 0 {
		return "no certificate covers " + firstFew(names) + ", so clients that verify it cannot connect"
	}
	return ""
}

const (
	// lastDay is how long before a leaf expires its successor is taken even with an expired intermediate.
	lastDay = 24 * time.Hour
	// clockSkew is by how much an issuer's clock may be ahead.
	clockSkew = time.Minute
)

// Regression says why the certificates of an object, with its secrets resolved, must not replace those of its previous
// version: one has expired or is not valid yet, or they leave one of the snis uncovered. It returns "" if they may, as they always may once the
// previous ones have expired. The text quotes only the snis and a time.
func Regression(previous, next *musterv1.Resource, now time.Time) string {
	for _, slot := range Slots(next) {
		old := slot.In(previous)
		if slices.Equal(old.Certs(), slot.Certs()) {
			continue
		}
		had, has := old.Chains(), slot.Chains()
		valid := had.Valid(now)
		switch cert := has.ExpiredInPlaceOf(had, now); {
		case cert == nil:
		case len(has.Valid(now)) < len(has):
			return ExpiredAt(cert)
		case len(had.Valid(now.Add(lastDay))) == len(valid): // most clients ignore an expired cross-signed root, but none an expired leaf
			return ExpiredAt(cert) + " (an intermediate in its chain)"
		}
		for _, chain := range has {
			if from := chain[0].NotBefore; len(valid) > 0 && from.After(now.Add(clockSkew)) {
				return "is not valid before " + from.UTC().Format(time.RFC3339)
			}
		}
		if lost := slices.DeleteFunc(Uncovered(slot.ssl), func(name string) bool { return !valid.Covers(name) }); len(lost) > 0 {
			return "does not cover " + firstFew(lost)
		}
	}
	return ""
}

func firstFew(names []string) string {
	const few = 3
	if more := len(names) - few; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), more)
	}
	return strings.Join(names, ", ")
}
