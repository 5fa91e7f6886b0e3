package impact

import (
	"crypto/x509"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// This file finds the names whose certificates a new claim puts at risk. It is ordered after the rollout, so no gate sees the result.

// unissuedName returns a name that a changed ssl begins to claim, that has no certificate from its issuer, and that has one to lose; or
// "". A new host has none to lose, also if it starts with a copy of a wider ssl's certificate.
func (k *classifier) unissuedName(c state.Change) string {
	had := claimsOf(c.Before)
	for _, one := range claimsOf(c.After) {
		source := one.Secret(k.After.Secret).Source
		if slices.Contains(had, one) || source == claim.Issued {
			continue
		}
		for e := range k.Before.All(musterv1.Kind_KIND_SSL) {
			if k.listsCertified(e, one.Name) || (source != claim.Inherited && k.isShadowed(e, one.Name)) {
				return one.Name
			}
		}
	}
	return ""
}

// claimsOf returns the claims of an entry, which may be nil, if it is an enabled ssl.
func claimsOf(e *state.Entry) []claim.Claim {
	if servedNames(e) == nil {
		return nil
	}
	return claim.Of(e.Resource.GetSsl())
}

// listsCertified reports whether an ssl from before the change has a name in its snis, with more than a placeholder.
func (k *classifier) listsCertified(e *state.Entry, name string) bool {
	listed := slices.ContainsFunc(servedNames(e), func(sni string) bool { return strings.EqualFold(sni, name) })
	return listed && claim.Claim{Issuer: e.Resource.GetSsl().GetAcme(), Name: name}.Secret(k.Before.Secret).Source != claim.SelfSigned
}

// isShadowed reports whether the placeholder for a claimed name takes handshakes for which an ssl from before the change has a certificate.
func (k *classifier) isShadowed(e *state.Entry, name string) bool {
	ssl := e.Served().GetSsl()
	domain, wildcard := strings.CutPrefix(name, "*")
	mayServe := len(ssl.GetSnis()) == 0 || slices.ContainsFunc(ssl.GetSnis(), func(sni string) bool {
		sni = strings.ToLower(sni)
		suffix, wider := strings.CutPrefix(sni, "*")
		return (wider && strings.HasSuffix(name, suffix)) || (wildcard && strings.HasSuffix(sni, domain) && !k.names[sni])
	})
	if !mayServe || !certificate.Served(ssl) {
		return false
	}
	taken := func(listed string) bool {
		return strings.HasSuffix(strings.ToLower(listed), domain) && !k.names[strings.ToLower(listed)]
	}
	return slices.ContainsFunc(certificate.Of(ssl).Chains(), func(chain []*x509.Certificate) bool {
		covers := certificate.Chains{chain}.Covers(name) || (wildcard && slices.ContainsFunc(chain[0].DNSNames, taken))
		return covers && !certificate.IsPlaceholder(chain[0])
	})
}
