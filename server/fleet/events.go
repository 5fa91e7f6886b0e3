package fleet

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

var _ xds.Observer = (*Registry)(nil)

// Connected implements xds.Observer.
func (r *Registry) Connected(s *xds.Stream) {
	if s.Relay {
		return // RelayConnected records relays
	}
	now := r.cfg.Now()
	g := r.find(s.Group)
	if g == nil {
		return // the group was deleted, the stream is about to end
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.planes[s.Node]
	if p == nil {
		p = &plane{id: s.Node, server: r.cfg.Server}
		g.planes[s.Node] = p
	}
	if !p.live() {
		g.live++
		r.arrivals.Add(1)
	}
	if !s.Proxyless && s.Sole() {
		// This stream replaces an earlier one of the same type, whose connection may have
		// broken unnoticed.
		for _, old := range slices.Clone(p.streams) {
			if old.typeURL == s.TypeURL {
				p.removeStream(old.id)
			}
		}
	}
	if !p.live() {
		// On a new stream, refused content is sent again.
		p.refusals, p.untracked = nil, false
	}
	if !p.live() || !s.Proxyless && s.TypeURL == wire.ListenerType { // without ADS, that stream decides between servers
		p.connected = now
	}
	// These came with a report; the data plane is connected here now.
	p.hops, p.warnings, p.agent = nil, nil, false
	p.self = selfReport{} // reported again for each stream
	p.stopped, p.certificate, p.awaitedUntil = false, Presented(s.Certificate, now), time.Time{}
	if len(p.streams) < maxStreams(s) {
		p.streams = append(p.streams, &stream{id: s.ID, typeURL: s.TypeURL})
	} else {
		p.untracked = true
	}
	p.info, p.seen, p.server = s, now, r.cfg.Server
	if p.atStreamLimit() {
		p.updateAcked()
	}
	r.noteKind(g, p)
	r.enroll(g, p)
	r.markChanged(g, p)
	g.wakeWaiters()
}

// Stopped records that a data plane closed a stream on purpose. Disconnected must follow.
func (r *Registry) Stopped(s *xds.Stream) {
	r.event(s, r.markChanged, func(_ *group, p *plane, _ *stream, _ time.Time) bool {
		p.stopped = len(p.streams) == 1
		return false
	})
}

// Disconnected implements xds.Observer.
func (r *Registry) Disconnected(s *xds.Stream, _ error) {
	r.event(s, r.markChanged, func(g *group, p *plane, _ *stream, now time.Time) bool {
		p.removeStream(s.ID)
		if p.live() {
			return p.updateAcked()
		}
		g.live--
		if r.stopping.Load() && !p.stopped {
			p.awaitedUntil = now.Add(reconnectWithin)
		}
		g.unenroll(p)
		g.boundOffline(now, r.cfg)
		return true
	})
}

// Subscribed implements xds.Observer.
func (r *Registry) Subscribed(s *xds.Stream, e xds.Subscribed) {
	r.event(s, r.markProgressed, func(_ *group, p *plane, st *stream, _ time.Time) bool {
		t := st.findOrAddType(e.TypeURL)
		if t == nil {
			return false
		}
		t.subscriptions, t.wildcard = e.Names, e.Wildcard
		if e.TypeURL == wire.ListenerType {
			st.listeners = e.Listeners
		}
		return p.updateAcked()
	})
}

// Sent implements xds.Observer.
func (r *Registry) Sent(s *xds.Stream, e xds.Sent) {
	r.event(s, r.markProgressed, func(_ *group, p *plane, st *stream, _ time.Time) bool {
		if t := st.findOrAddType(e.TypeURL); t != nil {
			t.sent = e.To
		}
		return false
	})
}

// Acked implements xds.Observer.
func (r *Registry) Acked(s *xds.Stream, e xds.Acked) {
	mark := r.markProgressed
	if len(e.Cleared) > 0 {
		mark = r.markChanged
	}
	r.event(s, mark, func(_ *group, p *plane, st *stream, _ time.Time) bool {
		t := st.findOrAddType(e.TypeURL)
		if t == nil {
			return false
		}
		t.acknowledge(e.Version)
		p.ahead = Version{}
		changed := p.updateAcked()
		for _, name := range e.Cleared {
			changed = p.removeRefusal(e.TypeURL, name) || changed
		}
		return changed
	})
}

// Cleared implements xds.Observer.
func (r *Registry) Cleared(s *xds.Stream, e xds.Cleared) {
	r.event(s, r.markChanged, func(_ *group, p *plane, _ *stream, _ time.Time) (changed bool) {
		for _, name := range e.Names {
			changed = p.removeRefusal(e.TypeURL, name) || changed
		}
		return changed
	})
}

// Synced implements xds.Observer.
func (r *Registry) Synced(s *xds.Stream, v Version) {
	r.event(s, r.markProgressed, func(_ *group, p *plane, st *stream, _ time.Time) bool {
		for i := range st.types {
			st.types[i].acknowledge(v)
		}
		p.ahead = Version{}
		return p.updateAcked()
	})
}

// Ahead implements xds.Observer.
func (r *Registry) Ahead(s *xds.Stream, v Version) {
	r.event(s, r.markChanged, func(_ *group, p *plane, _ *stream, _ time.Time) bool {
		p.ahead = v
		return true
	})
}

// acknowledge records that everything up to v is acknowledged.
func (t *typeState) acknowledge(v Version) {
	if t.acked.Less(v) {
		t.acked = v
	}
	if t.sent.Less(v) {
		t.sent = v
	}
}

// Nacked implements xds.Observer.
func (r *Registry) Nacked(s *xds.Stream, e xds.Nacked) {
	// TraceRefusal is called without the lock.
	msgs := make([]*musterv1.Refusal, len(e.Refused))
	for i, x := range e.Refused {
		msgs[i] = r.newRefusal(s.Group, s.Node, e, x)
	}
	r.event(s, r.markChanged, func(_ *group, p *plane, st *stream, now time.Time) bool {
		for i, m := range msgs {
			m.At = timestamppb.New(now)
			p.addRefusal(refusal{typeURL: e.TypeURL, name: e.Refused[i].Name, stream: st.id, msg: m})
		}
		return len(msgs) > 0
	})
}

func (r *Registry) newRefusal(groupID, node string, e xds.Nacked, x xds.Refused) *musterv1.Refusal {
	detail := x.Detail
	if detail == "" {
		detail = e.Detail
	}
	m := &musterv1.Refusal{
		TypeUrl:        e.TypeURL,
		ResourceName:   x.Name,
		Detail:         cleanDetail(detail),
		Revision:       x.Rev,
		ServingVersion: x.Serving,
	}
	r.trace(groupID, node, m, x.Origins)
	m.ResourceName = xds.Printable(m.GetResourceName(), nameLimit)
	return m
}

// trace adds the objects behind a refusal, and the revision that changed them. origins are the
// objects that are known already.
func (r *Registry) trace(groupID, node string, m *musterv1.Refusal, origins []resource.Key) {
	if r.cfg.TraceRefusalOf != nil {
		// The objects have the exact revision and author. The revision of the resource may be
		// that of this server's start.
		if described, rev, ok := r.cfg.TraceRefusalOf(groupID, node, m); ok {
			m.Author, m.Revision, origins = rev.GetAuthor(), rev.GetRevision(), described
		}
	}
	for _, k := range origins[:min(len(origins), objectLimit)] {
		m.Objects = append(m.Objects, k.Proto())
	}
	if len(origins) > 0 {
		m.Field = fieldOf(origins[0], m.GetDetail())
	}
}

// event runs mark and f with the group's lock if the stream is open. If f returns true, waiters
// check their condition again.
func (r *Registry) event(s *xds.Stream, mark func(*group, *plane), f func(g *group, p *plane, st *stream, now time.Time) bool) {
	g := r.find(s.Group)
	if g == nil {
		return
	}
	now := r.cfg.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.planes[s.Node]
	if p == nil {
		return
	}
	st := p.stream(s.ID)
	if st == nil {
		return
	}
	p.seen = now
	mark(g, p)
	if f(g, p, st, now) {
		g.wakeWaiters()
	}
}

func isEnvoy(userAgent string) bool {
	return userAgent == "envoy" || strings.HasPrefix(userAgent, "envoy/")
}
