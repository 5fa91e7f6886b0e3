package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

const (
	// lostAfter is how long a member may be offline, which includes a failover of its server or relay;
	// stuckAfter how long it may be connected without the candidate.
	lostAfter  = 30 * time.Second
	stuckAfter = 5 * time.Minute
	// A member that goes offline maxDrops times within dropWindow is crashing. Rolling restarts cause fewer.
	maxDrops   = 5
	dropWindow = 15 * time.Minute
	// An outage shorter than reconnect, after at least steadyAfter online, is routine.
	reconnect   = time.Second
	steadyAfter = time.Minute
	maxNames    = 20
)

// canary is the history of one member of the cohort.
type canary struct {
	offline bool
	changed time.Time   // when offline last changed
	counted bool        // the current outage is in drops
	drops   []time.Time // when it went offline, within dropWindow
	stopped bool        // it announced its stop; kept if the fleet forgets it
	missing time.Time   // since when it has lacked the candidate or been offline; zero if neither
	acked   bool        // it has had the candidate
	// unannounced is set if it may stop without notice, or is unknown; excused if its loss counts as such a stop.
	unannounced, excused bool
}

// observe records the state of the member, which is nil if the fleet does not know it. It reports a new drop. A
// brief outage is one only if it follows another closely, because servers and relays ask data planes to reconnect.
func (m *canary) observe(dp *musterv1.DataPlane, now time.Time) (dropped bool) {
	if dp != nil {
		m.stopped = dp.GetOfflineReason() == musterv1.OfflineReason_OFFLINE_REASON_STOPPED
		m.unannounced = !reportsItself(dp)
		m.excused = m.excused && !connected(dp)
	}
	if offline := dp == nil || !connected(dp); offline != m.offline {
		dropped = offline && now.Sub(m.changed) < steadyAfter
		m.offline, m.changed, m.counted = offline, now, false
	}
	if dropped = dropped || (m.offline && !m.counted && now.Sub(m.changed) >= reconnect); dropped {
		m.drops, m.counted = append(m.drops, now), true
	}
	m.drops = slices.DeleteFunc(m.drops, func(at time.Time) bool { return now.Sub(at) >= dropWindow })
	return dropped
}

// mayHaveStopped reports whether a lost member may just have been stopped.
func (m *canary) mayHaveStopped() bool { return m.offline && m.unannounced && len(m.drops) <= 1 }

// overdue starts the clock of a member that lacks the candidate, and reports whether it has run out.
func (m *canary) overdue(now time.Time) bool {
	if m.missing.IsZero() {
		m.missing = now
	}
	return now.Sub(m.missing) >= stuckAfter || (m.offline && now.Sub(m.changed) >= lostAfter)
}

// canaries is the history of a cohort.
type canaries struct {
	members map[string]*canary
	churn   churn
	// excused counts the members that left without notice and were not lost, and filled those that joined for others.
	excused, filled int
	step            uint32 // at the last count
}

func newCanaries() *canaries { return &canaries{members: map[string]*canary{}} }

// census is the state of the cohort.
type census struct {
	progress *musterv1.RolloutProgress
	lost     []string
	dropped  []string // the members that have just gone offline, unless the rest does that as often
	replaced []string // the last members that stopped, if that happens too often
	refusal  string
	// vacant counts the members that have left for good.
	vacant int
	// own are the data planes of the current step that take part, as in RolloutSteps.
	own []uint32
}

// remaining returns how many members take part and are not lost.
func (c *census) remaining() int { return int(c.progress.GetCohort()) - len(c.lost) }

// tooMany reports whether n members are more than the plan tolerates losing.
func (c *census) tooMany(plan *musterv1.RolloutPlan, n int) bool {
	return float64(n)*100 > plan.GetLost()*float64(c.progress.GetCohort())
}

// count compares the fleet with the stored cohort, so that a change which kills its canaries does not pass.
// Members that stopped cleanly or now get the stable side through an older relay do not take part, except that
// their refusals count. One that keeps restarting is lost however it stops, because a liveness probe ends a
// process cleanly.
func (all *canaries) count(r *musterv1.Rollout, planes []*musterv1.DataPlane, now time.Time) *census {
	p := &musterv1.RolloutProgress{Id: r.GetId(), Step: r.GetStep()}
	c := &census{progress: p}
	known, own := map[string]*musterv1.DataPlane{}, drawn(r.GetMembers().GetCurrent())
	for _, dp := range planes {
		switch inCohort := member(r.GetCohort(), dp); {
		case connected(dp) && !dp.GetStageable():
			p.Rest, p.Ineligible = p.GetRest()+1, p.GetIneligible()+1
		case connected(dp) && !inCohort:
			p.Rest++
		}
		known[dp.GetId()] = dp
	}
	if len(all.members) > 0 && all.step == r.GetStep() {
		all.filled += len(r.GetCohort()) - len(all.members)
	}
	all.step = r.GetStep()
	var stops []string
	for _, id := range r.GetCohort() {
		if all.members[id] == nil {
			all.members[id] = &canary{unannounced: true}
		}
		dp, m := known[id], all.members[id]
		wasUp := !m.offline && m.acked
		if m.observe(dp, now) && !m.stopped {
			c.dropped = append(c.dropped, id)
		}
		if wasUp && m.stopped {
			stops = append(stops, id)
		}
		c.refusal = cmp.Or(c.refusal, refusalOf(r, dp))
		crashing := len(m.drops) >= maxDrops
		getsStable := !m.offline && !dp.GetStageable()
		leftHarmlessly := (m.stopped || m.excused) && !crashing
		if getsStable || leftHarmlessly {
			m.missing = (time.Time{})
			if m.offline && now.Sub(m.changed) >= lostAfter {
				c.vacant++
			}
			continue
		}
		p.Cohort++
		if m.offline && len(p.GetOffline()) < maxNames {
			p.Offline = append(p.Offline, id)
		}
		if own(&musterv1.DataPlane{Id: id}) {
			c.own = append(c.own, wire.Draw(id))
		}
		switch {
		case !crashing && !m.offline && dp.GetEpoch() == r.GetEpoch() && dp.GetRevision() >= r.GetStepRevision():
			p.Acked, m.missing, m.acked = p.GetAcked()+1, time.Time{}, true
		case crashing || m.overdue(now):
			c.lost = append(c.lost, id)
		}
	}
	all.churn.observe(r.GetCohort(), planes, stops, int(p.GetCohort()), now)
	if all.churn.suspect() {
		c.dropped = append(c.dropped, stops...)
	}
	c.replaced = all.churn.replaced()
	all.excuse(r, c, planes)
	return c
}

// excuse takes a few lost members for a scale-in, if they could not have given notice and others can take their place.
func (all *canaries) excuse(r *musterv1.Rollout, c *census, planes []*musterv1.DataPlane) {
	tolerated := 1 + int(2*all.churn.rest*float64(c.progress.GetCohort()))
	if !c.tooMany(r.GetPlan(), len(c.lost)) || r.GetPlan().GetLost() == 0 || all.excused+len(c.lost) > tolerated ||
		unmatched(r.GetPlan().GetSteps()[r.GetStep()], planes) != "" ||
		slices.ContainsFunc(c.lost, func(id string) bool { return !all.members[id].mayHaveStopped() }) {
		return
	}
	for _, id := range c.lost {
		all.members[id].excused = true
	}
	all.excused += len(c.lost)
	c.dropped, c.lost = append(c.dropped, c.lost...), nil // they still lack the candidate in this census
}

// refill returns the data planes that join the cohort because it, or its step, has too few members.
func (all *canaries) refill(r *musterv1.Rollout, c *census, planes []*musterv1.DataPlane) []string {
	planned, vacant := r.GetMembers().GetCurrent(), c.vacant-all.filled
	empty := c.remaining() == 0 || (len(planned) > 0 && len(c.own) == 0)
	if !empty && !c.tooMany(r.GetPlan(), vacant) {
		return nil
	}
	// A rolling restart has already replaced the newcomers, so it does not stop them next.
	preferred := all.churn.isNew
	if countsBaseline(r) {
		preferred = drawn(planned)
	}
	more := joining(r.GetId(), r.GetPlan().GetSteps()[r.GetStep()], r.GetCohort(), planes, preferred)
	if !empty {
		more = more[:min(len(more), vacant)]
	}
	return more
}

// refusalOf describes a data plane's refusal of the candidate; empty if it has none. Refusals that were there
// before, or are of other writes, are not the rollout's.
func refusalOf(r *musterv1.Rollout, dp *musterv1.DataPlane) string {
	staged := func(k *musterv1.ResourceKey) bool {
		return slices.ContainsFunc(r.GetStaged(), func(s *musterv1.ResourceKey) bool { return proto.Equal(s, k) })
	}
	for _, refusal := range dp.GetRefusals() {
		what, revision := refusal.GetResourceName(), refusal.GetRevision()
		if objects := refusal.GetObjects(); len(objects) > 0 {
			what = resource.KeyFromProto(objects[0]).String()
		}
		recent := revision > r.GetId() || (revision == 0 && refusal.GetAt().AsTime().After(r.GetStartedAt().AsTime()))
		if revision == r.GetId() || (recent && (len(refusal.GetObjects()) == 0 || slices.ContainsFunc(refusal.GetObjects(), staged))) {
			return fmt.Sprintf("%s refused %s: %s", dp.GetId(), what, refusal.GetDetail())
		}
	}
	return ""
}
