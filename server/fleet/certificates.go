package fleet

import (
	"cmp"
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/expiry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// keyIDLimit bounds the key identifier of a reported certificate, in bytes.
const keyIDLimit = 64

// Holder is a known data plane or relay, as the holder of a certificate. An agent and its data
// plane are one holder.
type Holder struct {
	Role musterv1.JoinRole
	// Group is empty for a relay of all groups. For a relay of several it has them all, joined by
	// slashes.
	Group, ID string
	Connected bool
	// Stopped is set if it is not connected, and stopped cleanly.
	Stopped  bool
	LastSeen time.Time
	// Certificate is the last known one. It is nil without TLS.
	Certificate *musterv1.ClientCertificate
}

// holderKey is the identity in a certificate.
type holderKey struct {
	relay     bool
	group, id string
}

func holderOf(s *musterv1.RelayState) holderKey {
	if s.GetAgent() && len(s.GetGroups()) == 1 {
		return holderKey{false, s.GetGroups()[0].GetGroup(), s.GetId()} // the scope may have the group's name
	}
	return holderKey{!s.GetAgent(), s.GetScope(), s.GetId()}
}

// Holders returns the data planes and relays of all servers, offline ones included, by group and id.
func (r *Registry) Holders() []Holder {
	all := map[holderKey]Holder{}
	add := func(key holderKey, h Holder) {
		h.Role, h.Group, h.ID = musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, key.group, key.id
		if key.relay {
			h.Role = musterv1.JoinRole_JOIN_ROLE_RELAY
		}
		if had, ok := all[key]; !ok || cmp.Or(trueFirst(h.Connected, had.Connected), had.LastSeen.Compare(h.LastSeen)) < 0 {
			all[key] = h
		}
	}
	reports, now := r.relayReports(true), r.cfg.Now()
	for _, g := range r.allGroups() {
		g.mu.Lock()
		g.removeExpired(now, r.cfg)
		for _, p := range g.all() {
			add(holderKey{false, g.id, p.id}, Holder{Connected: p.live(), Stopped: p.stopped && !p.live(), LastSeen: p.seen, Certificate: p.certificate})
		}
		g.mu.Unlock()
	}
	ids := map[string]bool{}
	for _, s := range reports {
		key := holderOf(s.RelayState)
		if s.GetCertificate() == nil && s.GetScope() == "" && len(s.GetGroups()) == 1 {
			// The stored fleet of an earlier release does not say what it is. A data plane with its id makes it an agent.
			if _, ok := all[holderKey{false, s.GetGroups()[0].GetGroup(), s.GetId()}]; ok {
				continue
			}
		}
		gone := len(s.GetGroups()) > 0 && key.group != "" &&
			!slices.ContainsFunc(s.GetGroups(), func(v *musterv1.RelayedVersion) bool { return !r.leftBeforeCreation(s.RelayState, v.GetGroup()) })
		if !s.GetConnected() && (gone || (s.GetCertificate() == nil && ids[s.GetId()])) {
			continue // its groups were deleted, or there is a better report
		}
		ids[s.GetId()] = true
		add(key, Holder{Connected: s.GetConnected(), Stopped: s.GetStopped() && !s.GetConnected(), LastSeen: s.GetLastSeen().AsTime(), Certificate: s.GetCertificate()})
	}
	return slices.SortedFunc(maps.Values(all), func(a, b Holder) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.ID, b.ID), cmp.Compare(a.Role, b.Role))
	})
}

// Renewed records the current certificate of a data plane that is connected here with TLS.
func (r *Registry) Renewed(groupID, id string, c *musterv1.ClientCertificate) {
	g := r.find(groupID)
	if c = wellFormed(c); g == nil || c == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if p := g.planes[id]; p != nil && p.live() && p.certificate != nil {
		p.certificate = c
		r.markChanged(g, p)
	}
}

// Presented describes the certificate of a TLS handshake at a time; nil for nil.
func Presented(cert *x509.Certificate, at time.Time) *musterv1.ClientCertificate {
	c := expiry.Describe(cert)
	if c != nil {
		c.PresentedAt = timestamppb.New(at)
	}
	return c
}

// wellFormed returns the known fields of a reported certificate, or nil if they are not valid.
func wellFormed(c *musterv1.ClientCertificate) *musterv1.ClientCertificate {
	if !c.GetNotBefore().IsValid() || !c.GetNotAfter().IsValid() || len(c.GetAuthorityKeyId()) > keyIDLimit ||
		(c.GetPresentedAt() != nil && !c.GetPresentedAt().IsValid()) || (c.GetAdmittedAt() != nil && !c.GetAdmittedAt().IsValid()) {
		return nil
	}
	return &musterv1.ClientCertificate{
		NotBefore: c.GetNotBefore(), NotAfter: c.GetNotAfter(), AuthorityKeyId: c.GetAuthorityKeyId(), PresentedAt: c.GetPresentedAt(), AdmittedAt: c.GetAdmittedAt(),
	}
}
