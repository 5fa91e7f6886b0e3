package acme

import (
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// servedCertificates finds what a group serves for a name, on either side of a rollout. It reads the group's ssls on first use.
type servedCertificates struct {
	group   *state.Group
	accepts func(*state.Entry) bool

	bySNI  map[string][]*musterv1.Ssl
	chains map[*musterv1.Ssl]certificate.Chains
}

func (s *servedCertificates) index() {
	s.bySNI, s.chains = map[string][]*musterv1.Ssl{}, map[*musterv1.Ssl]certificate.Chains{}
	for _, side := range sidesOf(s.group) {
		for e := range side.All(musterv1.Kind_KIND_SSL) {
			ssl := e.Served().GetSsl()
			if !certificate.Served(ssl) || !s.accepts(e) {
				continue
			}
			snis := ssl.GetSnis()
			if len(snis) == 0 { // a listener's default
				snis = []string{"*"}
			}
			for _, sni := range snis {
				s.bySNI[strings.ToLower(sni)] = append(s.bySNI[strings.ToLower(sni)], ssl)
			}
		}
	}
}

// improve returns the secret that a name has until its issuer sends a certificate. held may be empty. Unless it is issued and valid,
// the result is the valid certificate of the most specific ssl that has one for the name, or else held, or else a self-signed one.
func (s *servedCertificates) improve(name string, held claim.Secret, now time.Time) claim.Secret {
	if held.Source == claim.Issued && outlasts(held, now) {
		return held
	}
	if s.bySNI == nil {
		s.index()
	}
	ssls := slices.Clone(s.bySNI[name])
	for _, parent, found := strings.Cut(name, "."); found; _, parent, found = strings.Cut(parent, ".") {
		ssls = append(ssls, s.bySNI["*."+parent]...)
	}
	cert, key := s.firstValid(append(ssls, s.bySNI["*"]...), now, func(c certificate.Chains) bool { return c.Covers(name) })
	if domain, wildcard := strings.CutPrefix(name, "*"); cert == "" && wildcard { // it may list single names of the domain
		cert, key = s.firstValid(s.bySNI[name], now, func(c certificate.Chains) bool {
			return slices.ContainsFunc(c[0][0].DNSNames, func(listed string) bool { return strings.HasSuffix(strings.ToLower(listed), domain) })
		})
	}
	switch {
	case cert != "":
		return claim.Secret{Source: claim.Inherited, Thumbprint: held.Thumbprint, Cert: cert, Key: key}
	case held.Source != "":
		return held
	}
	return selfSigned(name, now)
}

// firstValid returns the first pair of some ssls that has not expired, is no placeholder, and fits. fits gets one chain.
func (s *servedCertificates) firstValid(ssls []*musterv1.Ssl, now time.Time, fits func(certificate.Chains) bool) (cert, key string) {
	for _, ssl := range ssls {
		slot := certificate.Of(ssl)
		if _, parsed := s.chains[ssl]; !parsed {
			s.chains[ssl] = slot.Chains()
		}
		for i, chain := range s.chains[ssl] {
			if now.Before(chain[0].NotAfter) && !certificate.IsPlaceholder(chain[0]) && fits(certificate.Chains{chain}) && i < len(slot.Keys()) {
				return slot.Certs()[i], slot.Keys()[i]
			}
		}
	}
	return "", ""
}
