package state

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// burstPause is the longest pause between two revisions of a burst. It is part of the state machine:
// it must be the same on every server.
const burstPause = time.Minute

// thinned drops one minor revision from a history that exceeds its limit by one, so that the others stay: first one that
// changed only secrets. The caller must own the records.
func (h history) thinned(at level) history {
	// The newest twentieth stays, for readers that catch up.
	drop := slices.IndexFunc(h.records[:len(h.records)-1-len(h.records)/20], func(r *record) bool { return r.secrets })
	if drop < 0 || !at.thinsSecretsFirst() {
		drop = h.oldestMinor()
	}
	if drop == 0 {
		return h // the caller trims the oldest
	}
	if next := *h.records[drop+1]; next.before == nil {
		before, _ := h.at(next.revision() - 1)
		next.before = &before
		h.records[drop+1] = &next
	}
	h.records = slices.Delete(h.records, drop, drop+1)
	return h
}

// oldestMinor returns the index of the oldest change of endpoints in the older half, or else that of the oldest revision that its
// author followed up within a burst or a series; 0 if there is none. The revision before a series is never minor, nor are the
// start and the end of a rollout. The newer half stays complete, for readers that catch up.
func (h history) oldestMinor() int {
	drop, ends := 0, h.seriesEnds()
	for i := 1; i < len(h.records)/2; i++ { // the oldest anchors the base
		if drop != 0 && !h.records[i].endpoints {
			continue
		}
		if _, base := ends[h.records[i].revision()]; base || boundsRollout(h.records[i].info) {
			continue
		}
		if h.records[i].endpoints && !precedesRun(h.records[i:]) {
			drop = i
			break
		}
		if drop == 0 && (inBurst(h.records[i], h.records[i+1]) || ends[h.records[i].info.GetSeriesBase()] > i) {
			drop = i
		}
	}
	return drop
}

// boundsRollout reports whether a revision starts or ends a rollout. The start keeps the content before the
// rollout, and only the end tells that the revisions between hold a candidate that was rejected.
func boundsRollout(info *musterv1.Revision) bool {
	return info.GetRollout().GetAction() == actionStart || info.GetRollout().GetRollout().GetEndedRevision() != 0
}

// seriesEnds returns the index of the newest record of each series, by the revision before the series.
func (h history) seriesEnds() map[uint64]int {
	ends := map[uint64]int{}
	for i, r := range h.records {
		if base := r.info.GetSeriesBase(); base != 0 {
			ends[base] = i
		}
	}
	return ends
}

// precedesRun reports whether the first of at least three revisions is followed by two of another author.
// It is then the one to roll back to, even if it changed only endpoints.
func precedesRun(records []*record) bool {
	author := records[1].info.GetAuthor()
	return records[0].info.GetAuthor() != author && records[2].info.GetAuthor() == author
}

// inBurst reports whether the author of a revision soon made another, other than a change of endpoints.
func inBurst(r, next *record) bool {
	pause := next.info.GetCommittedAt().GetSeconds() - r.info.GetCommittedAt().GetSeconds()
	return r.info.GetAuthor() == next.info.GetAuthor() && !next.endpoints && pause < int64(burstPause/time.Second)
}

// consecutive returns the revisions after the last gap, which is all that a group below level 4 keeps.
func (h history) consecutive() history {
	for i, r := range slices.Backward(h.records) {
		if r.before != nil {
			return h.from(i)
		}
	}
	return h
}

// OnlyEndpoints reports whether a kept revision changed nothing but the nodes of upstreams.
func (g *Group) OnlyEndpoints(revision uint64) bool {
	r, found := g.history.get(revision)
	return found && r.endpoints
}

func onlyEndpoints(whole *musterv1.Revision) bool {
	for _, c := range whole.GetChanges() {
		before, after := upstreamOf(c.GetBefore()), upstreamOf(c.GetAfter())
		sameNode := func(a, b *musterv1.Node) bool { return proto.Equal(a, b) }
		if before == nil || after == nil || slices.EqualFunc(before.GetNodes(), after.GetNodes(), sameNode) {
			return false
		}
		reverted := proto.CloneOf(c.GetAfter())
		upstreamOf(reverted).Nodes = before.GetNodes()
		if !equalContent(c.GetBefore(), reverted) {
			return false
		}
	}
	return len(whole.GetChanges()) > 0 && whole.GetLevel() == 0 && whole.GetRollbackTo() == 0
}

func onlySecrets(whole *musterv1.Revision) bool {
	edits := slices.ContainsFunc(whole.GetChanges(), func(c *musterv1.ResourceChange) bool {
		return c.GetBefore() == nil || c.GetAfter() == nil || !proto.Equal(c.GetBefore(), c.GetAfter())
	})
	return !edits && len(whole.GetChanges()) > 0 && whole.GetLevel() == 0 && whole.GetRollbackTo() == 0 && whole.GetRollout() == nil
}

// upstreamOf returns the upstream that a resource is or contains; nil if there is none.
func upstreamOf(r *musterv1.Resource) *musterv1.Upstream {
	switch k := r.GetKind().(type) {
	case *musterv1.Resource_Service:
		return k.Service.GetUpstream()
	case *musterv1.Resource_Route:
		return k.Route.GetUpstream()
	case *musterv1.Resource_StreamRoute:
		return k.StreamRoute.GetUpstream()
	}
	return r.GetUpstream()
}
