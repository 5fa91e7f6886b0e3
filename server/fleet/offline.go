package fleet

import (
	"cmp"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Short names of the reasons to be offline.
const (
	reasonLost     = musterv1.OfflineReason_OFFLINE_REASON_LOST
	reasonStopped  = musterv1.OfflineReason_OFFLINE_REASON_STOPPED
	reasonRejected = musterv1.OfflineReason_OFFLINE_REASON_REJECTED
)

// rememberLimit is the longest time that a valid certificate keeps its offline holder listed.
const rememberLimit = 90 * 24 * time.Hour

// expired reports whether an offline data plane or relay is no longer remembered. While its
// certificate is valid it may come back, and depends on the CA that issued it.
func (c Config) expired(seen time.Time, cert *musterv1.ClientCertificate, now time.Time) bool {
	if c.ClockLead != nil {
		now = now.Add(-c.ClockLead())
	}
	valid := cert != nil && now.Before(cert.GetNotAfter().AsTime()) && now.Sub(seen) <= rememberLimit
	return now.Sub(seen) > c.ForgetAfter && !valid
}

// rejections holds when each holder of a certificate was last refused.
type rejections map[holderKey]time.Time

// rejections returns the refusals of those that proved their identity.
func (r *Registry) rejections() rejections {
	out := rejections{}
	for _, t := range r.turnedAway.list(r.cfg.Now(), true) {
		key := holderKey{t.GetRelay(), t.GetGroup(), t.GetId()}
		if at := t.GetLastAt().AsTime(); t.GetCertificate() != nil && at.After(out[key]) {
			out[key] = at
		}
	}
	return out
}

// reason returns why a data plane or relay is offline.
func (rs rejections) reason(key holderKey, stopped bool, seen time.Time) musterv1.OfflineReason {
	at, refused := rs[key]
	switch {
	case refused && !at.Before(seen):
		return reasonRejected
	case stopped:
		return reasonStopped
	}
	return reasonLost
}

// adopt makes a data plane an offline one of this server, when the relay or server that reported
// it is gone. If it was connected, it was so until lastSeen.
func (r *Registry) adopt(g *group, p *plane, lastSeen time.Time) {
	g.removeReport(p)
	if p.elsewhere && p.seen.Before(lastSeen) {
		p.seen = lastSeen
	}
	p.elsewhere = false
	loser := g.planes[p.id]
	if loser == nil || !loser.preferredTo(p) {
		g.planes[p.id] = p
	} else {
		loser = p
	}
	if loser != nil && loser.element != nil {
		g.changes.Remove(loser.element)
	}
	r.markChanged(g, g.planes[p.id])
}

// boundOffline calls removeExpired if this server has too many offline data planes.
func (g *group) boundOffline(now time.Time, cfg Config) {
	if len(g.planes)-g.live > cfg.RememberOffline+cfg.slack() {
		g.removeExpired(now, cfg)
	}
}

// removeExpired removes offline data planes that are too old or too many.
func (g *group) removeExpired(now time.Time, cfg Config) {
	g.removeExpiredFrom(g.planes, now, cfg)
	for _, planes := range g.viaRelays {
		g.removeExpiredFrom(planes, now, cfg)
	}
	for _, planes := range g.remote {
		g.removeExpiredFrom(planes, now, cfg)
	}
}

func (g *group) removeExpiredFrom(planes map[string]*plane, now time.Time, cfg Config) {
	var gone []*plane
	for _, p := range planes {
		if !p.live() {
			gone = append(gone, p)
		}
	}
	// Those that stopped cleanly go first, so that scaling in does not displace lost ones.
	slices.SortFunc(gone, func(a, b *plane) int { return cmp.Or(trueFirst(a.stopped, b.stopped), a.seen.Compare(b.seen)) })
	for i, p := range gone {
		if cfg.expired(p.seen, p.certificate, now) || len(gone)-i > cfg.RememberOffline {
			g.remove(planes, p)
		}
	}
}

// remove removes an offline data plane from those of its source.
func (g *group) remove(planes map[string]*plane, p *plane) {
	delete(planes, p.id)
	g.removeReport(p)
	if p.element != nil {
		g.changes.Remove(p.element)
	}
}
