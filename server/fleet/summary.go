package fleet

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/listing"
)

// summaryRefusals bounds the refusals of a summary.
const summaryRefusals = 5

// Summarize adds the data planes, refusals and relays of all servers to summaries that have their
// groups. It holds the lock of one group at a time, and builds no message for a data plane.
func (r *Registry) Summarize(summaries []*musterv1.GroupSummary) {
	reports, rejected := r.relayReports(false), r.rejections()
	for _, s := range summaries {
		s.DataPlanes = &musterv1.DataPlaneCounts{}
		g := r.find(s.GetGroup().GetId())
		if g == nil {
			continue
		}
		refusals := g.summarize(s, rejected, r.cfg)
		s.Refusals, s.RefusedObjects = refusals.Top(summaryRefusals), uint32(len(refusals))
		for _, x := range r.serving(g.id, reports, rejected) {
			if x.GetConnected() {
				s.Relays++
			} else {
				s.OfflineRelays++
			}
		}
	}
}

func (g *group) summarize(s *musterv1.GroupSummary, rejected rejections, cfg Config) listing.Refusals {
	now, refusals := cfg.Now(), listing.Refusals{}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.all() {
		state := p.state(g)
		if state == offline && cfg.expired(p.seen, p.certificate, now) {
			continue
		}
		listing.CountState(s.GetDataPlanes(), state, p.offlineReason(g, rejected) == reasonStopped)
		if state == nacked {
			for _, r := range p.refusals {
				refusals.Add(g.id, p.id, r.msg)
			}
		}
	}
	// While the summary's revision is being compiled, no data plane has it.
	if shown := (Version{Epoch: s.GetGroup().GetEpoch(), Revision: s.GetGroup().GetRevision()}); g.current.Less(shown) && s.GetWithheld() == "" {
		s.DataPlanes.Stale, s.DataPlanes.Synced = s.GetDataPlanes().GetStale()+s.GetDataPlanes().GetSynced(), 0
	}
	return refusals
}
