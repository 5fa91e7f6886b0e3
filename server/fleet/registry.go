package fleet

import (
	"cmp"
	"container/list"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/dependency"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Version is a revision of a group.
type Version = wire.Version

// TraceRefusal returns the objects behind a refused resource, likeliest first, and the
// revision that changed them last.
type TraceRefusal func(group string, refused *musterv1.Refusal) (objects []resource.Key, rev *musterv1.Revision, ok bool)

// Config configures a Registry.
type Config struct {
	// Server is this server's id.
	Server string
	// Now is the clock. Required.
	Now func() time.Time
	// TraceRefusal may be nil. It is called without a lock and must not block.
	TraceRefusal TraceRefusal
	// TraceRefusalOf takes precedence. It also gets the data plane's id, which decides its side in a rollout.
	TraceRefusalOf func(group, node string, refused *musterv1.Refusal) (objects []resource.Key, rev *musterv1.Revision, ok bool)
	// Warnings returns which settings behind these listeners a proxyless gRPC client cannot
	// honour. It may be nil. It is called with locks held and must not block.
	Warnings func(group string, listeners []string) []string
	// CommittedAt returns when a version of a group was committed; ok is false when the
	// control plane does not have it. It finds data planes that are ahead of the control
	// plane, and the lag of those that were behind before this process started. It is called
	// with locks held and must not block. A relay leaves it nil.
	CommittedAt func(group string, v Version) (at time.Time, ok bool)
	// ExistsSince returns when a group was created by the servers' clocks, which can be before the time given
	// to Created. Relays that left earlier served a deleted group. It is called with locks held and must
	// not block. If it is nil or ok is false, the time given to Created applies.
	ExistsSince func(group string) (at time.Time, ok bool)
	// RememberOffline bounds the offline data planes of a group; those that stopped cleanly,
	// then the oldest, are removed first. Default 1000.
	RememberOffline int
	// ForgetAfter is how long an offline data plane is remembered, or longer while its certificate
	// is valid. Default seven days.
	ForgetAfter time.Duration
	// ClockLead returns how far Now may be ahead of the true time, which delays forgetting. Default: 0.
	ClockLead func() time.Duration
}

// Registry holds the data planes of every group. Its methods may be called concurrently.
type Registry struct {
	cfg           Config
	seq           atomic.Uint64 // number of the last change of a data plane
	lastRoster    atomic.Uint64
	arrivals      atomic.Uint64
	stopping      atomic.Bool
	hadGRPCClient sync.Map // its keys are of type *group
	changed       changedGroups
	progress      progressLog
	waits         waits

	mu        sync.RWMutex
	groups    map[string]*group
	instances map[string]string    // of the other servers; changes when one restarts
	heard     map[string]time.Time // when each of them last reported
	relays    relays
	forgotten map[planeKey]time.Time // when operators removed data planes
	// peerDependencies are the failing dependencies of the other servers.
	peerDependencies map[string][]*musterv1.FailingDependency

	turnedAway   turnedAway
	dependencies *dependency.Tracker
}

// group holds one group's data planes.
type group struct {
	id          string
	warnings    func(group string, listeners []string) []string
	committedAt func(group string, v Version) (time.Time, bool)

	// seq is the number of its last change, and element its place in Registry.changed, which guards both.
	seq     uint64
	element *list.Element

	mu       sync.Mutex
	created  time.Time // zero when unknown
	current  Version
	timeline timeline
	planes   map[string]*plane // connected to this server, now or last
	live     int               // those with a stream
	changes  *list.List        // of *plane of this server and its relays, in the order of their changes
	// viaRelays holds the data planes that relays of this server report, by the relay's identity
	// and id.
	viaRelays map[string]map[string]*plane
	// relayVersions holds the version that each relay serves, at any server.
	relayVersions map[string]Version
	// remote holds the data planes that other servers report, by server and id.
	remote       map[string]map[string]*plane
	newlyOffline int // reported offline by others since removeExpired
	waiters      map[chan struct{}]struct{}
	dropped      bool

	// reports has the data planes of viaRelays and then those of remote, by id.
	reports map[string][]*plane
	// irregular has the ids in reports that a roster cannot count.
	irregular map[string]struct{}

	rosters   map[uint64]*roster    // of this server and its relays, by id
	reported  map[rosterKey]*roster // of relays and other servers
	open      *roster               // for the next data plane that connects here; may be nil
	nextPlace int                   // in open
}

// New returns an empty Registry.
func New(cfg Config) *Registry {
	if cfg.TraceRefusalOf == nil && cfg.TraceRefusal != nil {
		cfg.TraceRefusalOf = func(group, _ string, refused *musterv1.Refusal) ([]resource.Key, *musterv1.Revision, bool) {
			return cfg.TraceRefusal(group, refused)
		}
	}
	if cfg.RememberOffline == 0 {
		cfg.RememberOffline = 1000
	}
	if cfg.ForgetAfter == 0 {
		cfg.ForgetAfter = 7 * 24 * time.Hour
	}
	return &Registry{
		cfg: cfg, groups: map[string]*group{}, instances: map[string]string{}, forgotten: map[planeKey]time.Time{},
		progress: progressLog{start: 1}, waits: waits{here: map[string]int{}},
		heard:  map[string]time.Time{},
		relays: relays{attached: map[string]*relay{}, streams: map[uint64]*relay{}, ofPeers: map[string][]*musterv1.RelayState{}},

		dependencies: dependency.New(cfg.Now), peerDependencies: map[string][]*musterv1.FailingDependency{},
	}
}

// slack is how many offline data planes a group may have above the bound, so that not every
// disconnect sorts them.
func (c Config) slack() int { return c.RememberOffline / 8 }

// Created records when a group was created, before its first snapshot is published. If the
// time differs, the group was deleted and created again under its id: only its data planes
// with a stream here are kept, and reported again.
func (r *Registry) Created(groupID string, at time.Time) {
	g := r.findOrAdd(groupID)
	g.mu.Lock()
	again := !g.created.IsZero() && !g.created.Equal(at)
	g.created = at
	if again {
		r.hadGRPCClient.Delete(g)
		for id, p := range g.planes {
			if !p.live() {
				delete(g.planes, id)
				g.changes.Remove(p.element)
				continue
			}
			r.noteKind(g, p)
			r.markChanged(g, p)
		}
		for _, of := range g.viaRelays {
			for _, p := range of {
				g.changes.Remove(p.element)
				g.removeReport(p)
			}
		}
		clear(g.viaRelays)
		for server := range g.remote {
			g.removePeer(server)
		}
	}
	g.mu.Unlock()
	if !again {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for server := range r.instances {
		r.instances[server] = "" // request everything again
	}
}

// Published records that a version of a group is served from now on.
func (r *Registry) Published(groupID string, v Version) {
	g := r.findOrAdd(groupID)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current.Less(v) {
		g.current = v
		g.timeline.add(v, r.cfg.Now())
		g.wakeWaiters()
	}
}

// versionExists reports whether the control plane has a version, published here or not.
func (g *group) versionExists(v Version) bool {
	if g.committedAt == nil || !g.current.Less(v) {
		return true
	}
	_, ok := g.committedAt(g.id, v)
	return ok
}

// Dropped removes a deleted group.
func (r *Registry) Dropped(groupID string) {
	r.mu.Lock()
	g := r.groups[groupID]
	delete(r.groups, groupID)
	r.mu.Unlock()
	r.dependencies.Forget(groupID)
	if g != nil {
		g.mu.Lock()
		g.dropped = true
		r.hadGRPCClient.Delete(g)
		r.changed.remove(g)
		g.wakeWaiters()
		g.mu.Unlock()
	}
}

// LiveHere returns how many data planes of a group are connected to this server.
func (r *Registry) LiveHere(groupID string) int {
	g := r.find(groupID)
	if g == nil {
		return 0
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.live
}

// Live returns how many data planes of a group are connected to any server, by the last
// reports of the others.
func (r *Registry) Live(groupID string) int {
	g := r.find(groupID)
	if g == nil {
		return 0
	}
	r.expireRelays(r.cfg.Now())
	g.mu.Lock()
	defer g.mu.Unlock()
	n := 0
	for _, p := range g.all() {
		if p.live() {
			n++
		}
	}
	return n
}

// ListOptions select what List returns.
type ListOptions struct {
	// IDs selects data planes; empty means all.
	IDs []string
	// Types includes the state of each xDS type.
	Types bool
	// Health includes the upstream health, which must not be modified.
	Health bool
	// Served reports revision 0 for an Envoy that is still starting, and so serves none of what it has acknowledged.
	Served bool
}

// List returns a group's data planes by id.
func (r *Registry) List(groupID string, opts ListOptions) []*musterv1.DataPlane {
	g := r.find(groupID)
	if g == nil {
		return nil
	}
	now := r.cfg.Now()
	r.expireRelays(now)
	rejected := r.rejections()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.removeExpired(now, r.cfg)
	planes := g.all()
	if len(opts.IDs) > 0 {
		planes = make(map[string]*plane, len(opts.IDs))
		for _, id := range opts.IDs {
			if p := g.find(id); p != nil {
				planes[id] = p
			}
		}
	}
	out := make([]*musterv1.DataPlane, 0, len(planes))
	for _, p := range planes {
		m := p.message(g, now, opts)
		m.OfflineReason = p.offlineReason(g, rejected)
		if opts.Served && p.live() && !p.startedUp() {
			m.Revision = 0
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b *musterv1.DataPlane) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return out
}

// all returns the group's data planes of all servers, each as reported by the server that it
// is, or was last, connected to. Do not modify the map.
func (g *group) all() map[string]*plane {
	return merge(g.local(), g.remote)
}

// local is like all, for this server and its relays.
func (g *group) local() map[string]*plane { return merge(g.planes, g.viaRelays) }

func merge(planes map[string]*plane, others map[string]map[string]*plane) map[string]*plane {
	if len(others) == 0 {
		return planes
	}
	n := len(planes)
	for _, from := range others {
		n += len(from)
	}
	all := make(map[string]*plane, n)
	maps.Copy(all, planes)
	for _, from := range others {
		for id, p := range from {
			p.catchUp()
			if mine, ok := all[id]; !ok || p.preferredTo(mine) {
				all[id] = p
			}
		}
	}
	return all
}

// findLocal returns a data plane of this server or its relays.
func (g *group) findLocal(id string) *plane {
	reports := g.reports[id]
	if i := slices.IndexFunc(reports, func(p *plane) bool { return p.relayStream == 0 }); i >= 0 {
		reports = reports[:i]
	}
	return preferred(g.planes[id], reports)
}

// preferred returns the best of p, which may be nil, and the reports.
func preferred(p *plane, reports []*plane) *plane {
	for _, o := range reports {
		if o.catchUp(); p == nil || o.preferredTo(p) {
			p = o
		}
	}
	return p
}

// find is like all, for one data plane.
func (g *group) find(id string) *plane { return preferred(g.planes[id], g.reports[id]) }

func (r *Registry) allGroups() []*group {
	r.mu.RLock()
	defer r.mu.RUnlock()
	gs := make([]*group, 0, len(r.groups))
	for _, g := range r.groups {
		gs = append(gs, g)
	}
	return gs
}

func (r *Registry) find(id string) *group {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.groups[id]
}

func (r *Registry) findOrAdd(id string) *group {
	if g := r.find(id); g != nil {
		return g
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.groups[id]
	if g == nil {
		g = &group{
			id: id, warnings: r.cfg.Warnings, committedAt: r.cfg.CommittedAt, planes: map[string]*plane{}, changes: list.New(),
			viaRelays: map[string]map[string]*plane{}, relayVersions: map[string]Version{},
			remote: map[string]map[string]*plane{}, waiters: map[chan struct{}]struct{}{},
			reports: map[string][]*plane{}, irregular: map[string]struct{}{},
			rosters: map[uint64]*roster{}, reported: map[rosterKey]*roster{},
		}
		r.groups[id] = g
	}
	return g
}

// wakeWaiters wakes every call of Wait. One that was woken already sees this change, too.
func (g *group) wakeWaiters() {
	for ch := range g.waiters {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

// markChanged gives a changed data plane of this server or its relays the next number. It will be
// reported singly.
func (r *Registry) markChanged(g *group, p *plane) {
	r.markProgressed(g, p)
	p.described = p.seq
}

// markProgressed is markChanged for a change that a batch can report, of a data plane that is
// connected here.
func (r *Registry) markProgressed(g *group, p *plane) {
	p.seq = r.numberChanges(g, 1)
	if p.element == nil {
		p.element = g.changes.PushBack(p)
	} else {
		g.changes.MoveToBack(p.element)
	}
}
