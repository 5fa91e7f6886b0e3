package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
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
}

// observe records the state of the member, which is nil if the fleet does not know it. It reports a new drop. A
// brief outage is one only if it follows another closely, because servers and relays ask data planes to reconnect.
func (m *canary) observe(dp *musterv1.DataPlane, now time.Time) (dropped bool) {
	if dp != nil {
		m.stopped = dp.GetOfflineReason() == musterv1.OfflineReason_OFFLINE_REASON_STOPPED
	}
	if offline := dp == nil || !connected(dp); offline != m.offline {
		dropped = offline && now.Sub(m.changed) < steadyAfter
		m.offline, m.changed, m.counted = offline, now, false
	}
	if dropped = dropped || m.offline && !m.counted && now.Sub(m.changed) >= reconnect; dropped {
		m.drops, m.counted = append(m.drops, now), true
	}
	m.drops = slices.DeleteFunc(m.drops, func(at time.Time) bool { return now.Sub(at) >= dropWindow })
	return dropped
}

// overdue starts the clock of a member that lacks the candidate, and reports whether it has run out.
func (m *canary) overdue(now time.Time) bool {
	if m.missing.IsZero() {
		m.missing = now
	}
	return now.Sub(m.missing) >= stuckAfter || m.offline && now.Sub(m.changed) >= lostAfter
}

// canaries are the members of a cohort by id.
type canaries map[string]*canary

// census is the state of the cohort.
type census struct {
	progress *musterv1.RolloutProgress
	lost     []string
	dropped  []string // the members that have just gone offline without notice
	refusal  string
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
func (all canaries) count(r *musterv1.Rollout, planes []*musterv1.DataPlane, now time.Time) *census {
	p := &musterv1.RolloutProgress{Id: r.GetId(), Step: r.GetStep()}
	c := &census{progress: p}
	members := map[string]*musterv1.DataPlane{}
	for _, dp := range planes {
		switch inCohort := member(r.GetCohort(), dp); {
		case connected(dp) && !dp.GetStageable():
			p.Rest, p.Ineligible = p.GetRest()+1, p.GetIneligible()+1
		case connected(dp) && !inCohort:
			p.Rest++
		}
		members[dp.GetId()] = dp
	}
	for _, id := range r.GetCohort() {
		if all[id] == nil {
			all[id] = &canary{}
		}
		dp, m := members[id], all[id]
		if m.observe(dp, now) && !m.stopped {
			c.dropped = append(c.dropped, id)
		}
		c.refusal = cmp.Or(c.refusal, refusalOf(r, dp))
		crashing := len(m.drops) >= maxDrops
		if !m.offline && !dp.GetStageable() || m.stopped && !crashing {
			m.missing = time.Time{}
			continue
		}
		p.Cohort++
		if m.offline && len(p.GetOffline()) < maxNames {
			p.Offline = append(p.Offline, id)
		}
		switch {
		case !crashing && !m.offline && dp.GetEpoch() == r.GetEpoch() && dp.GetRevision() >= r.GetStepRevision():
			p.Acked, m.missing = p.GetAcked()+1, time.Time{}
		case crashing || m.overdue(now):
			c.lost = append(c.lost, id)
		}
	}
	return c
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
		recent := revision > r.GetId() || revision == 0 && refusal.GetAt().AsTime().After(r.GetStartedAt().AsTime())
		if revision == r.GetId() || recent && (len(refusal.GetObjects()) == 0 || slices.ContainsFunc(refusal.GetObjects(), staged)) {
			return fmt.Sprintf("%s refused %s: %s", dp.GetId(), what, refusal.GetDetail())
		}
	}
	return ""
}
