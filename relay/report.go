package relay

import (
	"context"
	"crypto/tls"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/expiry"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/wire"
)

const (
	// reportInterval is how long changes are collected before a report, reportUrgent while somebody
	// upstream waits for acknowledgements. An immediate report would hold only the first data planes
	// that have a change, and delay the others. reportIdle is the longest time between two whole reports.
	reportInterval = 250 * time.Millisecond
	reportUrgent   = 25 * time.Millisecond
	reportIdle     = 5 * time.Second
	// reportPerPlane lengthens reportUrgent, up to reportInterval, by the data planes of the largest group. Their
	// acknowledgements take longer to arrive, and would otherwise cost the upstream more reports.
	reportPerPlane = 25 * time.Microsecond
	// selfCheckInterval is how often the relay checks its certificate and its dependencies for changes.
	selfCheckInterval = 2 * time.Second
	// goodbyeTimeout is how long a relay that stops waits until the upstream knows.
	goodbyeTimeout = time.Second
)

// reporter decides what to report upstream, and when. Only one goroutine uses it.
type reporter struct {
	id, version string
	agent       bool
	loopback    bool // see RelayState
	fleet       *fleet.Registry
	groups      *subscriptions
	tls         func() (*tls.Config, error) // of the connection upstream; nil for plaintext
	goodbye     *goodbye
	failing     func() []*musterv1.FailingDependency // may be nil
	health      func() *musterv1.UpstreamHealth      // likewise

	// The state of the current stream.

	certificate *musterv1.ClientCertificate
	own         []*musterv1.FailingDependency // of a relay; an agent reports them for its data plane
	checked     time.Time                     // when certificate was read
	stopped     bool                          // the last report announced the stop
	number      uint64                        // of the last report
	pending     bool                          // the upstream has not confirmed it yet
	urgent      bool
	planes      int    // of the largest group, at the last report
	since       uint64 // the upstream has the fleet's changes up to here
	until       uint64 // the pending report has those up to here
	more        bool   // the last report had no room for all changes
	brief       bool   // the last report was one
	selfChanged bool   // the relay's certificate or dependencies, since the last report
	relaysSince uint64 // the upstream has the versions of the relays below up to here
	lastWhole   time.Time
	changed     time.Time // since when there is something to report; zero when there is nothing
}

// unreported has the versions that the relay has published since its last report. It is safe for concurrent use.
type unreported struct {
	mu         sync.Mutex
	versions   map[string]*musterv1.RelayedVersion // by group
	needsWhole bool                                // they do not suffice: the relay has begun or ceased to serve a group
}

func (u *unreported) add(group string, v wire.Version, first bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.versions == nil {
		u.versions = map[string]*musterv1.RelayedVersion{}
	}
	u.versions[group], u.needsWhole = &musterv1.RelayedVersion{Group: group, Epoch: v.Epoch, Revision: v.Revision}, u.needsWhole || first
}

func (u *unreported) requireWhole() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.needsWhole = true
}

func (u *unreported) empty() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.versions) == 0 && !u.needsWhole
}

func (u *unreported) take() (versions []*musterv1.RelayedVersion, needsWhole bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	versions, needsWhole = slices.Collect(maps.Values(u.versions)), u.needsWhole
	u.versions, u.needsWhole = nil, false
	return versions, needsWhole
}

// goodbye lets another goroutine announce the relay's stop.
type goodbye struct {
	wanted atomic.Bool
	// received ends when the upstream has confirmed the announcement.
	received context.Context
	confirm  context.CancelFunc
}

func newGoodbye() *goodbye {
	g := &goodbye{}
	g.received, g.confirm = context.WithCancel(context.Background())
	return g
}

// sayGoodbye reports the relay's stop upstream and waits briefly for the confirmation. Without it
// the relay and its data planes would count as lost, and only after a while.
func (c *control) sayGoodbye() {
	if c.route.Load() == nil {
		return // there is no stream
	}
	c.reports.goodbye.wanted.Store(true)
	sleep.For(c.reports.goodbye.received, goodbyeTimeout)
}

// begin starts a new stream, on which everything is reported again.
func (r *reporter) begin() {
	r.fleet.SetUpstreamWaiting(nil)
	*r = reporter{id: r.id, version: r.version, agent: r.agent, loopback: r.loopback, fleet: r.fleet, groups: r.groups, tls: r.tls, goodbye: r.goodbye, failing: r.failing, health: r.health}
}

// answered handles a response of the upstream.
func (r *reporter) answered(resp *musterv1.AttendResponse) {
	r.fleet.ReportSingly(resp.GetUnknown())
	r.urgent = resp.GetUrgent()
	r.fleet.SetUpstreamWaiting(resp.GetUrgentGroups()) // the relays below
	if r.pending && resp.GetReceived() == r.number {
		r.pending, r.since = false, r.until
		if r.stopped && !r.more {
			r.goodbye.confirm()
		}
	}
}

// due returns the next report, nil when none is due. There is none before the upstream has answered.
func (r *reporter) due(answered bool, now time.Time) *musterv1.RelayReport {
	if !answered || r.pending {
		return nil
	}
	wait := reportInterval
	if r.urgent {
		wait = min(wait, max(reportUrgent, time.Duration(r.planes)*reportPerPlane))
	}
	stopping := r.goodbye.wanted.Load()
	if now.Sub(r.checked) >= selfCheckInterval {
		renewed, failing := r.renewed(), r.updateDependencies()
		r.checked, r.selfChanged = now, r.selfChanged || renewed || failing
		r.updateHealth()
	}
	if r.changed.IsZero() && (r.fleet.Changes() != r.since || !r.groups.published.empty() || r.selfChanged) {
		r.changed = now
	}
	whole := r.lastWhole.IsZero() || stopping && !r.stopped || now.Sub(r.lastWhole) >= reportIdle
	if !whole && !r.more && (r.changed.IsZero() || now.Sub(r.changed) < wait) {
		return nil
	}
	r.changed, r.stopped = time.Time{}, stopping
	report := r.fleet.Report(r.since, !r.agent) // an agent has one data plane and one group
	relays := r.relays(whole)
	if !r.brief {
		r.lastWhole, r.planes = now, 0
	}
	for _, v := range relays[0].GetGroups() {
		r.planes = max(r.planes, r.fleet.LiveHere(v.GetGroup()))
	}
	r.number++
	r.pending, r.until, r.more = true, report.Until, report.More
	return &musterv1.RelayReport{
		Number: r.number, DataPlanes: report.DataPlanes, Cohorts: report.Cohorts, Relays: relays, Brief: r.brief, TurnedAway: r.fleet.TurnedAwayHere(),
	}
}

// updateDependencies gives an agent's failing dependencies to its data plane, whose changes are reported. It
// reports whether those of a relay have changed.
func (r *reporter) updateDependencies() (changed bool) {
	failing := r.groups.disk.Failing()
	if r.failing != nil {
		failing = append(failing, r.failing()...)
	}
	if !r.agent {
		changed = !slices.EqualFunc(failing, r.own, func(a, b *musterv1.FailingDependency) bool { return proto.Equal(a, b) })
		r.own = failing
		return changed
	}
	for _, v := range r.groups.versions() {
		r.fleet.SetFailingDependencies(v.GetGroup(), r.id, failing)
	}
	return false
}

// updateHealth does the same for its upstream health.
func (r *reporter) updateHealth() {
	if r.health == nil {
		return
	}
	hostname, _ := os.Hostname() // empty if unknown
	for _, v := range r.groups.versions() {
		r.fleet.SetHealth(v.GetGroup(), r.id, hostname, r.health())
	}
}

// renewed reads the relay's certificate, and reports whether it has changed.
func (r *reporter) renewed() bool {
	current := expiry.Describe(expiry.Current(r.tls))
	if current == nil || proto.Equal(current, r.certificate) {
		return false
	}
	r.certificate = current
	return true
}

// relays returns this relay, then those below it, which may have its id in another group. It sets r.brief if their new
// versions suffice.
func (r *reporter) relays(whole bool) []*musterv1.RelayState {
	versions, needsWhole := r.groups.published.take()
	if whole || needsWhole || r.selfChanged || r.agent {
		r.relaysSince, r.selfChanged = 0, false
	}
	var below []*musterv1.RelayState
	if below, r.relaysSince, r.brief = r.fleet.RelaysSince(r.relaysSince); r.brief {
		return append([]*musterv1.RelayState{{Id: r.id, Groups: versions}}, below...)
	}
	out := []*musterv1.RelayState{{
		Id: r.id, Connected: true, Version: r.version, Level: uint32(release.Current), Groups: r.groups.versions(),
		Stopped: r.stopped, Certificate: r.certificate, Loopback: r.loopback, FailingDependencies: r.own,
	}}
	for _, s := range below {
		if s.GetRelay() == "" {
			s.Relay = r.id
		}
		out = append(out, s)
	}
	return out
}

// leadsThrough reports whether a route passes through the relay with an id and instance.
func leadsThrough(route *musterv1.RelayRoute, id string, instance uint64) bool {
	for i, other := range route.GetRelays() {
		if other == id && i < len(route.GetInstances()) && route.GetInstances()[i] == instance {
			return true
		}
	}
	return false
}
