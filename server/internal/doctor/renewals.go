package doctor

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/expiry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// offlineSite is a data plane or relay that may still serve an earlier revision.
type offlineSite struct {
	id       string
	relay    bool
	lastSeen time.Time
}

// offlineSites returns what is lost or rejected, by group and revision.
func (f *Facts) offlineSites() map[string]map[uint64][]offlineSite {
	sites := map[string]map[uint64][]offlineSite{}
	add := func(group string, revision uint64, reason musterv1.OfflineReason, site offlineSite) {
		if sites[group] == nil {
			sites[group] = map[uint64][]offlineSite{}
		}
		if reason != musterv1.OfflineReason_OFFLINE_REASON_STOPPED {
			sites[group][revision] = append(sites[group][revision], site)
		}
	}
	for _, dp := range f.Fleet.GetDataPlanes() {
		if !connected(dp) {
			add(dp.GetGroup(), dp.GetRevision(), dp.GetOfflineReason(), offlineSite{dp.GetId(), false, dp.GetLastSeen().AsTime()})
		}
	}
	for group, relays := range f.Relays {
		for _, r := range relays {
			if !r.GetConnected() && !r.GetAgent() {
				add(group, r.GetServedRevision(), r.GetOfflineReason(), offlineSite{r.GetId(), true, r.GetLastSeen().AsTime()})
			}
		}
	}
	return sites
}

// checkMissedRenewals names the offline sites whose ACME certificates have been replaced, and says when those expire.
func (f *Facts) checkMissedRenewals(out *findings) {
	planes, relays, offline, parsed := affected{}, affected{}, f.offlineSites(), leaves{}
	for _, g := range f.Groups {
		for revision, sites := range offline[g.ID()] {
			first := slices.MinFunc(sites, func(a, b offlineSite) int { return a.lastSeen.Compare(b.lastSeen) })
			end, exact := parsed.deadline(g, revision, first.lastSeen)
			if end.IsZero() {
				continue
			}
			p := problem{warning, g.ID(), "offline without a renewed certificate; the old one ", remedy{action: "Reconnect them: clients refuse an expired certificate."}}
			switch {
			case !exact:
				p.message += "may expire from " + end.UTC().Format(time.RFC3339) + ", or earlier if its renewal was overdue"
			case end.After(f.Now):
				p.message += "expires at " + end.UTC().Format(time.RFC3339) + ", in " + span(end.Sub(f.Now))
			default:
				p.severity, p.message = failure, p.message+"expired "+span(f.Now.Sub(end))+" ago"
			}
			for _, site := range sites {
				if site.relay {
					relays.add(site.id, p)
				} else {
					planes.add(site.id, p)
				}
			}
		}
	}
	relays.report(out, "relay")
	planes.report(out, dataPlaneNoun)
}

// leaves caches the first certificates of PEM chains.
type leaves map[string]*x509.Certificate

// of returns nil for a secret without a certificate from a CA.
func (l leaves) of(s claim.Secret) *x509.Certificate {
	if l[s.Cert] == nil && s.Source != claim.SelfSigned {
		if chain := expiry.Find([]byte(s.Cert)); len(chain) > 0 {
			l[s.Cert] = chain[0]
		}
	}
	return l[s.Cert]
}

// deadline returns when the first certificate expires that a site got with a revision, and that the group has replaced since; the
// zero time if there is none. The history loses old certificates at a restart. The result is then not exact, but the earliest
// expiry of a certificate whose renewal was not overdue when the site was last seen.
func (l leaves) deadline(g *state.Group, revision uint64, lastSeen time.Time) (first time.Time, exact bool) {
	then, kept := g.At(revision)
	for e := range g.View().All(musterv1.Kind_KIND_SSL) {
		if e.Created > revision || e.Revision <= revision {
			continue
		}
		for _, c := range claim.Of(e.Resource.GetSsl()) {
			current, had := l.of(c.Secret(g.View().Secret)), l.of(c.Secret(then.Secret))
			known := had != nil && !had.NotBefore.After(lastSeen)
			var end time.Time
			switch {
			case current == nil, kept && had == nil, known && had == current, !known && !current.NotBefore.After(lastSeen):
				continue
			case known:
				end = had.NotAfter
			default: // a renewal is due after two thirds of the lifetime, and delivered within 1% more
				end = lastSeen.Add(current.NotAfter.Sub(current.NotBefore) / 100 * 32)
			}
			if first.IsZero() || end.Before(first) {
				first, exact = end, known
			}
		}
	}
	return first, exact
}
