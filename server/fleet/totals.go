package fleet

import (
	"slices"
	"time"

	"github.com/musterhq/muster/internal/disk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Counts are the data planes of a group by state.
type Counts struct{ Synced, Stale, Nacked, Offline int }

// Counts returns, by group, the data planes of this server and its relays in each state, and its share of those
// that were last connected to a server that is lost. Among servers that reach each other, one counts each data plane.
func (r *Registry) Counts() map[string]Counts {
	all := map[string]Counts{}
	r.count(func(g *group, planes []*plane) {
		var c Counts
		for _, p := range planes {
			switch p.state(g) {
			case synced:
				c.Synced++
			case nacked:
				c.Nacked++
			case offline:
				c.Offline++
			default:
				c.Stale++
			}
		}
		all[g.id] = c
	})
	return all
}

// OfflineCounts returns the offline data planes of Counts by group and reason.
func (r *Registry) OfflineCounts() map[string]map[musterv1.OfflineReason]int {
	all, rejected := map[string]map[musterv1.OfflineReason]int{}, r.rejections()
	r.count(func(g *group, planes []*plane) {
		all[g.id] = map[musterv1.OfflineReason]int{}
		for _, p := range planes {
			if !p.live() {
				all[g.id][p.offlineReason(g, rejected)]++
			}
		}
	})
	return all
}

// count calls f for each group, with its lock, with the data planes that this server counts.
func (r *Registry) count(f func(*group, []*plane)) {
	r.expireRelays(r.cfg.Now())
	for _, g := range r.allGroups() {
		g.mu.Lock()
		var planes []*plane
		everywhere := g.all()
		for id, p := range g.local() {
			if best := everywhere[id]; p.live() {
				planes = append(planes, p)
			} else if !best.live() && g.countsOffline(best, r.cfg.Server) {
				planes = append(planes, best)
			}
		}
		f(g, planes)
		g.mu.Unlock()
	}
}

// countsOffline reports whether the server self, which remembers an offline data plane, is the one to count it. That is
// the server to which it was last connected. If that one is lost or has forgotten it, it is the first by id of those that remember it.
func (g *group) countsOffline(p *plane, self string) bool {
	if p.server == self {
		return true
	}
	for server, planes := range g.remote {
		if planes[p.id] != nil && (server == p.server || server < self) {
			return false
		}
	}
	return true
}

// Status is the state of a data plane or relay as a label of a metric. It is what muster dp status shows, with the reason
// in place of "offline" unless that is "lost".
type Status string

// The statuses. The first three are of connected data planes, and the next two of connected relays.
const (
	StatusSynced    Status = "synced"
	StatusStale     Status = "stale"
	StatusNacked    Status = "nacked"
	StatusConnected Status = "connected"
	StatusBehind    Status = "behind"
	StatusLost      Status = "offline"
	StatusStopped   Status = "stopped"
	StatusRejected  Status = "rejected"
)

func offlineStatus(reason musterv1.OfflineReason) Status {
	switch reason {
	case reasonStopped:
		return StatusStopped
	case reasonRejected:
		return StatusRejected
	default:
		return StatusLost
	}
}

// Totals counts, by group, the data planes of all servers: those that List returns. Each group has every
// status of data planes.
func (r *Registry) Totals() map[string]map[Status]int {
	now := r.cfg.Now()
	r.expireRelays(now)
	all, rejected := map[string]map[Status]int{}, r.rejections()
	for _, g := range r.allGroups() {
		n := map[Status]int{StatusSynced: 0, StatusStale: 0, StatusNacked: 0, StatusLost: 0, StatusStopped: 0, StatusRejected: 0}
		g.mu.Lock()
		for _, p := range g.all() {
			switch state := p.state(g); {
			case state == synced:
				n[StatusSynced]++
			case state == nacked:
				n[StatusNacked]++
			case state != offline:
				n[StatusStale]++
			case !r.cfg.expired(p.seen, p.certificate, now):
				n[offlineStatus(p.offlineReason(g, rejected))]++
			}
		}
		g.mu.Unlock()
		all[g.id] = n
	}
	return all
}

// behindAfter is the lag at which a relay is more than busy with a recent change.
const behindAfter = 15 * time.Second

// RelayStatus is a relay in all the groups that it serves.
type RelayStatus struct {
	// ID is not unique: relays of different groups may share one.
	ID          string
	Status      Status
	DiskFailing bool
}

// RelayStatuses returns the relays of all servers, without agents, each once. It has the offline ones that Relays
// returns for some group.
func (r *Registry) RelayStatuses() (all []RelayStatus) {
	now, rejected := r.cfg.Now(), r.rejections()
	seen, listed := map[string]bool{}, map[planeKey]bool{}
	for _, s := range r.relayReports(false) {
		if seen[identityOf(s.RelayState)] {
			continue
		}
		seen[identityOf(s.RelayState)] = true
		missed, behind := false, false
		for _, v := range s.GetGroups() {
			key := planeKey{v.GetGroup(), s.GetId()}
			if s.GetConnected() {
				behind = behind || r.lagOf(v, now) >= behindAfter
			} else {
				missed = missed || (!listed[key] && !r.leftBeforeCreation(s.RelayState, v.GetGroup()))
			}
			listed[key] = true
		}
		diskFails := slices.ContainsFunc(s.GetFailingDependencies(), func(d *musterv1.FailingDependency) bool { return d.GetKind() == disk.Kind })
		x := RelayStatus{ID: s.GetId(), Status: StatusConnected, DiskFailing: s.GetConnected() && diskFails}
		switch {
		case behind:
			x.Status = StatusBehind
		case missed:
			x.Status = offlineStatus(rejected.reason(holderOf(s.RelayState), s.GetStopped(), s.GetLastSeen().AsTime()))
		case !s.GetConnected():
			continue
		}
		all = append(all, x)
	}
	return all
}

// lagOf returns for how long a relay has lacked a revision of a group.
func (r *Registry) lagOf(v *musterv1.RelayedVersion, now time.Time) time.Duration {
	g := r.find(v.GetGroup())
	if g == nil {
		return 0
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.lag(Version{Epoch: v.GetEpoch(), Revision: v.GetRevision()}, now).AsDuration()
}
