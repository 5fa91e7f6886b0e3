package acme

import (
	"cmp"
	"maps"
	"slices"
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

// sidesOf returns the stable side of a group, and during a rollout then the candidate.
func sidesOf(g *state.Group) []state.View {
	if g.Rollout() == nil {
		return []state.View{g.View()}
	}
	return []state.View{g.Stable().View(), g.View()}
}

// claimsOf returns the claims of a group, ordered by issuer and name. Those of a template count as disabled, because it serves nothing.
func claimsOf(g *state.Group) []*groupClaim {
	found := map[claim.Claim]*groupClaim{}
	for i, side := range sidesOf(g) {
		if !side.HasClaims() {
			continue
		}
		for e := range side.All(musterv1.Kind_KIND_SSL) {
			enabled := certificate.Served(e.Resource.GetSsl()) && g.Meta().GetTemplate() == ""
			for _, c := range claim.Of(e.Resource.GetSsl()) {
				if found[c] == nil || (enabled && !found[c].enabled) {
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

// Lookup returns the secrets for claims that an ssl begins to make, by reference, and why the group may not make the others. A name
// without a certificate inherits one from an ssl that mayInherit accepts. Lookup stores nothing.
func (m *Manager) Lookup(g *state.Group, claims []claim.Claim, mayInherit func(*state.Entry) bool) (map[string]string, map[claim.Claim]*Refusal) {
	found, refused := map[string]string{}, map[claim.Claim]*Refusal{}
	if len(claims) == 0 {
		return found, refused
	}
	v, served := m.newView(m.readIssuers()), &servedCertificates{group: g, accepts: mayInherit}
	for _, c := range claims {
		// Another ssl may have the claim already, with a worse certificate than the name has now.
		held := cmp.Or(c.Secret(g.View().Secret), c.Secret(g.Stable().View().Secret))
		if _, refusal := v.issuers.permit(g.ID(), c); refusal == nil {
			if held.Source == claim.Issued && isStaging(v.directory(c.Issuer)) {
				held.Source = claim.Inherited // so what the group serves comes first
			}
			found[c.Ref()] = v.secretFor(c, served.improve(c.Name, held, v.now)).Encode()
		} else if held.Source != "" {
			found[c.Ref()] = served.improve(c.Name, held, v.now).Encode()
		} else {
			refused[c] = refusal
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

// directory returns an issuer's url, or "" if there is no such issuer.
func (v view) directory(issuer string) string {
	if i := v.issuers[issuer]; i != nil {
		return i.URL
	}
	return ""
}

// needsOrder reports whether a claim's certificate is missing, due for renewal, or from the issuer's previous CA.
func (v view) needsOrder(c claim.Claim) bool {
	return isDue(v.record(c), v.now) || v.record(c).GetDirectory() != v.directory(c.Issuer)
}

func (v view) thumbprint(issuer string) string {
	if _, known := v.thumbprints[issuer]; !known {
		v.thumbprints[issuer] = thumbprintOf(v.issuers[issuer], v.account(issuer))
	}
	return v.thumbprints[issuer]
}

// secretFor returns what a group should have for a permitted claim, in place of what it holds. The record's certificate replaces an
// inherited one unless it is due for renewal and ends first, as that of a name which was dropped long ago may be. One from the
// issuer's previous CA replaces a valid certificate only as its renewal.
func (v view) secretFor(c claim.Claim, held claim.Secret) claim.Secret {
	r := v.record(c)
	worse := held.Source == claim.Inherited && isDue(r, v.now) && outlasts(held, timeOf(r.GetNotAfter()))
	renews := held.Source == claim.Issued && !outlasts(held, timeOf(r.GetNotAfter()))
	outdated := r.GetDirectory() != v.directory(c.Issuer) && !renews && outlasts(held, v.now)
	if isValid(r, v.now) && !worse && !outdated && !v.sparesSecret(c, held) {
		held = claim.Secret{Source: claim.Issued, Cert: r.GetChain(), Key: r.GetKey()}
	}
	held.Thumbprint = v.thumbprint(c.Issuer)
	return held
}

// outlasts reports whether a secret has a certificate from a CA that is still valid at a time.
func outlasts(s claim.Secret, t time.Time) bool {
	leaf := leafOf(s.Cert)
	return s.Source != claim.SelfSigned && leaf != nil && leaf.NotAfter.After(t)
}
