package acme

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// groupClaim is a claim of a group, on either side of a rollout.
type groupClaim struct {
	claim.Claim
	ssl    *state.Entry
	secret claim.Secret
	// enabled is set if an enabled ssl makes the claim, and stable if one does on the stable side. Only the latter are ordered.
	enabled, stable bool
}

// claimsOf returns the claims of a group, ordered by issuer and name. Those of a template count as disabled, because it serves nothing.
func claimsOf(g *state.Group) []*groupClaim {
	found := map[claim.Claim]*groupClaim{}
	for i, side := range []state.View{g.Stable().View(), g.View()} {
		if i > 0 && g.Rollout() == nil || !side.HasClaims() {
			continue
		}
		for e := range side.All(musterv1.Kind_KIND_SSL) {
			enabled := certificate.Served(e.Resource.GetSsl()) && g.Meta().GetTemplate() == ""
			for _, c := range claim.Of(e.Resource.GetSsl()) {
				if found[c] == nil || enabled && !found[c].enabled {
					found[c] = &groupClaim{Claim: c, ssl: e, secret: c.Secret(side.Secret), enabled: enabled, stable: enabled && i == 0}
				}
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *groupClaim) int {
		return cmp.Or(cmp.Compare(a.Issuer, b.Issuer), cmp.Compare(a.Name, b.Name))
	})
}

// counts reports whether a record counts against a group's max_names.
func counts(r *musterv1.AcmeRecord, group string) bool {
	_, found := slices.BinarySearch(r.GetGroups(), group)
	return found
}

// countedNames returns the names that count against a group's max_names at an issuer.
func countedNames(st *state.State, issuer, group string) map[string]bool {
	names := map[string]bool{}
	for r := range st.ACMERecords() {
		if r.GetIssuer() == issuer && counts(r, group) {
			names[r.GetName()] = true
		}
	}
	return names
}

// CheckLimits returns the first of some new claims with which a group exceeds an issuer's max_names, and the refusal; nil if there is none.
func (m *Manager) CheckLimits(g *state.Group, added []claim.Claim) (claim.Claim, *Refusal) {
	st, issuers, checked := m.cfg.Store.State(), m.readIssuers(), map[string]bool{}
	for _, c := range added {
		i, _ := issuers.permit(g.ID(), c) // Lookup refuses the others
		if i == nil || checked[c.Issuer] || counts(st.ACMERecord(c.Issuer, c.Name), g.ID()) {
			continue
		}
		checked[c.Issuer] = true
		names := countedNames(st, c.Issuer, g.ID())
		for _, other := range claimsOf(g) {
			if other.Issuer == c.Issuer {
				names[other.Name] = true
			}
		}
		if len(names) > i.maxNames() {
			return c, i.tooManyNames(c.Issuer)
		}
	}
	return claim.Claim{}, nil
}

// Lookup returns the secrets for new claims of a group, by reference, and why the group may not make the others. A name without
// a certificate inherits one from an ssl that mayInherit accepts. Lookup stores nothing.
func (m *Manager) Lookup(g *state.Group, claims []claim.Claim, mayInherit func(*state.Entry) bool) (map[string]string, map[claim.Claim]*Refusal) {
	found, refused := map[string]string{}, map[claim.Claim]*Refusal{}
	if len(claims) == 0 {
		return found, refused
	}
	v, served := m.newView(m.readIssuers()), &servedCertificates{group: g, accepts: mayInherit}
	for _, c := range claims {
		if _, refused[c] = v.issuers.permit(g.ID(), c); refused[c] == nil {
			found[c.Ref()] = v.secretFor(c, c.Secret(g.Stable().View().Secret), served).Encode()
		}
	}
	return found, refused
}

// view is the state, the issuers and the time by which one decision is made.
type view struct {
	*state.State
	issuers     Issuers
	now         time.Time
	thumbprints map[string]string // by issuer
}

func (m *Manager) newView(issuers Issuers) view {
	return view{m.cfg.Store.State(), issuers, m.cfg.Now(), map[string]string{}}
}

func (v view) record(c claim.Claim) *musterv1.AcmeRecord { return v.ACMERecord(c.Issuer, c.Name) }

func (v view) account(issuer string) *musterv1.AcmeRecord { return v.ACMERecord(issuer, "") }

func (v view) thumbprint(issuer string) string {
	if _, known := v.thumbprints[issuer]; !known {
		v.thumbprints[issuer] = thumbprintOf(v.issuers[issuer], v.account(issuer))
	}
	return v.thumbprints[issuer]
}

// secretFor returns what a group should have for a permitted claim. Without a valid certificate it keeps the one that it holds.
func (v view) secretFor(c claim.Claim, held claim.Secret, served *servedCertificates) claim.Secret {
	if r := v.record(c); isValid(r, v.now) {
		held = claim.Secret{Source: claim.Issued, Cert: r.GetChain(), Key: r.GetKey()}
	} else if held.Source == "" {
		held = served.provisional(c.Name, v.now)
	}
	held.Thumbprint = v.thumbprint(c.Issuer)
	return held
}

// servedCertificates finds what a group serves for a name. It reads the group's ssls on first use.
type servedCertificates struct {
	group   *state.Group
	accepts func(*state.Entry) bool

	bySNI  map[string][]*musterv1.Ssl
	chains map[*musterv1.Ssl]certificate.Chains
}

func (s *servedCertificates) index() {
	s.bySNI, s.chains = map[string][]*musterv1.Ssl{}, map[*musterv1.Ssl]certificate.Chains{}
	for e := range s.group.View().All(musterv1.Kind_KIND_SSL) {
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

// provisional returns the valid certificate of the most specific ssl that has one for the name, or else a self-signed one.
func (s *servedCertificates) provisional(name string, now time.Time) claim.Secret {
	if s.bySNI == nil {
		s.index()
	}
	ssls := slices.Clone(s.bySNI[name])
	for _, parent, found := strings.Cut(name, "."); found; _, parent, found = strings.Cut(parent, ".") {
		ssls = append(ssls, s.bySNI["*."+parent]...)
	}
	for _, ssl := range append(ssls, s.bySNI["*"]...) {
		slot := certificate.Of(ssl)
		if _, parsed := s.chains[ssl]; !parsed {
			s.chains[ssl] = slot.Chains()
		}
		for i, chain := range s.chains[ssl] {
			if leaf := chain[0]; now.Before(leaf.NotAfter) && !certificate.IsPlaceholder(leaf) && leaf.VerifyHostname(name) == nil && i < len(slot.Keys()) {
				return claim.Secret{Source: claim.Inherited, Cert: slot.Certs()[i], Key: slot.Keys()[i]}
			}
		}
	}
	return selfSigned(name, now)
}
