package acme

import (
	"bytes"
	"crypto/x509"
	"net/url"
	"strings"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// This file keeps the certificates of staging CAs, which clients refuse, from replacing others.

// isStaging reports whether a directory is that of a public CA's test environment.
func isStaging(directory string) bool {
	at, err := url.Parse(directory)
	if err != nil {
		return false
	}
	switch strings.TrimSuffix(strings.ToLower(at.Hostname()), ".") {
	case "acme-staging-v02.api.letsencrypt.org", "dv.acme-v02.test-api.pki.goog", "api.test4.buypass.no", "acme-try.ssl.com":
		return true
	}
	return false
}

// sparesRecord reports whether nothing is ordered for a claim, because its issuer is a staging CA and its record has a valid
// certificate from another. That one is in use again once the issuer's url is put back.
func (v view) sparesRecord(c claim.Claim) bool {
	r := v.record(c)
	return r.GetDirectory() != v.directory(c.Issuer) && isValid(r, v.now) && isStaging(v.directory(c.Issuer)) && !isStaging(r.GetDirectory())
}

// sparesSecret reports whether a group keeps what it holds, because that is valid and the record's certificate is from a staging CA.
// A secret does not say which CA it is from, so the roots of both are compared.
func (v view) sparesSecret(c claim.Claim, held claim.Secret) bool {
	r := v.record(c)
	if r.GetChain() == "" || r.GetChain() == held.Cert || !isStaging(r.GetDirectory()) || !outlasts(held, v.now) {
		return false
	}
	a, b := lastOf(held.Cert), lastOf(r.GetChain())
	return !bytes.Equal(a.RawIssuer, b.RawIssuer) || !bytes.Equal(a.AuthorityKeyId, b.AuthorityKeyId)
}

// lastOf returns the certificate of a chain that the root has signed; an empty one if the text is no chain.
func lastOf(chain string) *x509.Certificate {
	if chains := certificate.Of(&musterv1.Ssl{Cert: chain}).Chains(); len(chains) > 0 {
		return chains[0][len(chains[0])-1]
	}
	return &x509.Certificate{}
}

// stagingRefusal explains [view.sparesRecord] and [view.sparesSecret].
func stagingRefusal() *Refusal {
	return &Refusal{
		"the issuer is a staging CA, whose certificates clients refuse, so the valid certificate from elsewhere stays and is not renewed",
		"use an issuer with a production url",
	}
}
