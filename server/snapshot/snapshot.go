package snapshot

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// Snapshot holds one group's xDS resources at one version. It is immutable; all methods are
// safe for concurrent use.
type Snapshot struct {
	group   string
	version wire.Version
	at      time.Time
	created *timestamppb.Timestamp // of the group; nil when unknown
	types   map[string]*typeSets
	empty   *Set // of every type that never had a resource
	lineage *lineage

	inline    *inlineRoutes
	manifests *manifests
	relayed   *relayed
	steps     *steps
	interim   *interim // nil for a revision

	sign             func(*musterv1.Manifest) // nil: Manifests are not signed
	upstreamManifest *musterv1.Manifest       // for relays; nil: compiled here
	partial          bool                     // there is no Manifest
	common           *Snapshot                // see Sharing; may be nil

	// During a rollout both sides have its cohort, and the stable side has the candidate; see staged.go.
	cohort    *cohort
	candidate *Snapshot
}

// typeSets are the sets of one type: base for all clients, and a whole set for each view
// that has resources of its own. A nil view is base.
type typeSets struct {
	base  *Set
	views [viewCount]*Set
}

const viewCount = compile.ViewGRPC + 1

// View selects the resources for a client. It is comparable.
type View struct {
	// Client is the kind of client: ViewDelta, ViewSotW or ViewGRPC. ViewAll has only the
	// resources of all clients.
	Client compile.View
	// Listen is where the data plane listens, if not as compiled.
	Listen compile.ListenOptions
	// Draw is wire.Draw of an Envoy that can report the traffic of rollouts, and 0 for other clients.
	Draw uint32
	// Watch is 0 unless that Envoy is to count for a watcher. Then it alternates between 1 and 2 with each renewal.
	Watch uint8
	// Relay: the client is a relay, which gets the resources of all views as wire.RelayedType.
	Relay bool
	// Parts: the client gets a large catch-all as it is compiled, and not undivided.
	Parts bool
	// Sources is where the data plane asks for resources that others refer to, if it does
	// not use ADS.
	Sources compile.Sources
	// Roots is the file with the data plane's certificate authorities, if not
	// compile.SystemRoots.
	Roots string
	// Envoy: the client is an Envoy, which gets rules that embedded gateways reject.
	Envoy bool
	// Agent: the Envoy is served by its agent, which counts its local limits.
	Agent bool
	// InternalTLS: the Envoy can forward connections to an internal listener, and its bootstrap has wire.InternalTLSCluster.
	InternalTLS bool
	// ShardedChains and UnshardedChains: the Envoy has filter chains with, and without, shards of limits.
	ShardedChains, UnshardedChains bool
}

// Empty returns a group's snapshot without resources, at revision 0.
func Empty(group string, epoch uint64) *Snapshot {
	l := &lineage{}
	return &Snapshot{
		group:     group,
		version:   wire.Version{Epoch: epoch},
		types:     map[string]*typeSets{},
		empty:     newSet(l, epoch),
		lineage:   l,
		inline:    &inlineRoutes{},
		manifests: &manifests{},
		relayed:   &relayed{},
		steps:     &steps{},
	}
}

// WithTemplate returns the snapshot with resources made on demand, for clients that ask for
// names of their own choice: a name that a set of the type lacks has the body that make
// returns, if any. Sets do not list these resources. make must return the same body for a
// name each time.
func (s *Snapshot) WithTemplate(typeURL string, make func(name string) (body []byte, ok bool)) *Snapshot {
	c := *s
	c.types = maps.Clone(s.types)
	base := newSet(s.lineage, s.version.Epoch)
	if k := s.types[typeURL]; k != nil {
		b := *k.base
		base = &b
	}
	base.template = func(name string, epoch uint64) (*Resource, bool) {
		body, ok := make(name)
		if !ok {
			return nil, false
		}
		return NewResource(typeURL, name, wire.Version{Epoch: epoch}, body), true
	}
	k := typeSets{base: base}
	if old := s.types[typeURL]; old != nil {
		k.views = old.views
	}
	c.types[typeURL] = &k
	return &c
}

// Group returns the name of the group.
func (s *Snapshot) Group() string { return s.group }

// Version returns the version of the group.
func (s *Snapshot) Version() wire.Version { return s.version }

// PublishedAt returns when the snapshot was published; zero when unknown.
func (s *Snapshot) PublishedAt() time.Time { return s.at }

// Published returns the snapshot with its time of publication, for metrics.
func (s *Snapshot) Published(at time.Time) *Snapshot {
	return s.with(func(c *Snapshot) { c.at = at })
}

// GroupCreated returns when the group was created, which distinguishes it from others of the same id; zero
// when unknown.
func (s *Snapshot) GroupCreated() time.Time {
	if s.created == nil {
		return time.Time{}
	}
	return s.created.AsTime()
}

// WithGroupCreated returns the snapshot with the time at which its group was created, which may be nil.
// Later snapshots do not inherit it.
func (s *Snapshot) WithGroupCreated(at *timestamppb.Timestamp) *Snapshot {
	return s.with(func(c *Snapshot) { c.created, c.manifests = at, &manifests{} })
}

// Types returns the type URLs that have or had resources, sorted.
func (s *Snapshot) Types() []string { return slices.Sorted(maps.Keys(s.types)) }

// Next returns the snapshot of version v, which differs from s by the delta. Removals come
// first, and apply to all views. It costs O(delta), or O(group) if v does not follow s in
// the same epoch and a new lineage begins.
func (s *Snapshot) Next(v wire.Version, d compile.Delta) *Snapshot {
	return s.Apply(v, upsertsOf(d), d.Remove)
}

func upsertsOf(d compile.Delta) []Upsert {
	up := make([]Upsert, len(d.Upsert))
	for i, r := range d.Upsert {
		up[i] = Upsert{Key: r.Key, Body: r.Body, Origins: r.Origins, View: r.View}
	}
	return up
}

// Upsert is a resource to add or replace.
type Upsert struct {
	compile.Key
	// Version is passed on unchanged, as a relay needs it; empty is replaced by one of the
	// revision and the body.
	Version string
	Body    []byte
	Origins []resource.Key
	View    compile.View
	// Shared makes the snapshot refer to Body instead of copying it, for a caller that keeps Body anyway.
	// It must never be modified.
	Shared bool
}

// Apply is Next for resources that may have versions already.
func (s *Snapshot) Apply(v wire.Version, upsert []Upsert, remove []compile.Key) *Snapshot {
	return s.apply(v, upsert, remove, nil)
}

// apply is Apply that also bumps a version in the sets of touch, as if those resources were removed.
func (s *Snapshot) apply(v wire.Version, upsert []Upsert, remove []compile.Key, touch []Upsert) *Snapshot {
	if v.Epoch != s.version.Epoch || v.Revision <= s.version.Revision {
		s = s.rebase(v)
	}
	n := s.edited(v, upsert, remove, touch)
	n.deriveCandidate(s, upsert, remove)
	return n
}

// edited returns the next snapshot of the lineage, without a candidate.
func (s *Snapshot) edited(v wire.Version, upsert []Upsert, remove []compile.Key, touch []Upsert) *Snapshot {
	n := &Snapshot{
		group: s.group, version: v, types: s.types, empty: s.empty, lineage: s.lineage,
		inline: s.inline, manifests: &manifests{}, relayed: &relayed{}, steps: &steps{}, sign: s.sign, partial: s.partial, common: s.common,
	}
	edits := map[string]*typeEdit{}
	at := func(typeURL string) *typeEdit {
		e := edits[typeURL]
		if e == nil {
			k := s.types[typeURL]
			if k == nil {
				k = &typeSets{base: newSet(s.lineage, v.Epoch)}
			}
			e = &typeEdit{before: k, to: v}
			edits[typeURL] = e
		}
		return e
	}
	for _, k := range remove {
		at(k.TypeURL).remove(k.Name)
	}
	for _, u := range upsert {
		r := s.resourceOf(u, v)
		r.versionGiven = u.Version != ""
		at(u.TypeURL).put(r)
	}
	for _, u := range touch {
		e := at(u.TypeURL)
		cmp.Or(e.viewEdit(u.View), e.baseEdit()).dirty = true
	}
	if len(edits) > 0 {
		n.types = maps.Clone(s.types)
	}
	var bumped []*Resource
	for typeURL, e := range edits {
		k, t := e.commit()
		if k != nil {
			n.types[typeURL] = k
		}
		bumped = append(bumped, t...)
	}
	n.deriveRelayed(s.relayed, upsert, bumped, remove)
	if n.types[wire.RouteConfigurationType] != s.types[wire.RouteConfigurationType] ||
		n.types[wire.VirtualHostType] != s.types[wire.VirtualHostType] {
		n.inline = &inlineRoutes{}
	}
	return n
}

// Sharing returns a snapshot whose successors hold no copy of a body that common has under the same
// name. Versions do not depend on common.
func (s *Snapshot) Sharing(common *Snapshot) *Snapshot {
	return s.with(func(c *Snapshot) { c.common = common })
}

// resourceOf encodes a resource that changes at v.
func (s *Snapshot) resourceOf(u Upsert, v wire.Version) *Resource {
	if s.common != nil && s.common.types[u.TypeURL] != nil {
		if same, ok := s.common.types[u.TypeURL].view(u.View).Get(u.Name); ok && bytes.Equal(same.Body, u.Body) {
			u.Body, u.Shared = same.Body, true
		}
	}
	return encodeResource(u, v)
}

// rebase returns the snapshot in a new lineage, where everything changed at v. Resources
// keep their versions.
func (s *Snapshot) rebase(v wire.Version) *Snapshot {
	n := Empty(s.group, v.Epoch)
	n.version, n.sign, n.partial, n.common = v, s.sign, s.partial, s.common
	for typeURL, k := range s.types {
		fresh := &typeSets{base: k.base.rebase(n.lineage, v)}
		for i, set := range k.views {
			if set != nil {
				fresh.views[i] = set.rebase(n.lineage, v)
			}
		}
		n.types[typeURL] = fresh
	}
	return n
}

// Replace returns the snapshot of version v with exactly the given resources. Those with
// unchanged content keep their versions.
func (s *Snapshot) Replace(v wire.Version, upsert []Upsert) *Snapshot {
	keep := make(map[compile.Key]bool, len(upsert))
	for _, u := range upsert {
		keep[u.Key] = true
	}
	var remove []compile.Key
	for typeURL, k := range s.types {
		for _, t := range append([]*Set{k.base}, k.views[:]...) {
			if t == nil {
				continue
			}
			for r := range t.All() {
				if key := (compile.Key{TypeURL: typeURL, Name: r.Name}); !keep[key] {
					keep[key] = true // once
					remove = append(remove, key)
				}
			}
		}
	}
	return s.Apply(v, upsert, remove)
}

// Set returns the resources of a type in a view.
func (s *Snapshot) Set(typeURL string, view View) *Set {
	switch {
	case typeURL == wire.ManifestType:
		return s.manifest(view)
	case typeURL == wire.RelayedType && view.Relay && view.Parts:
		return s.relayedSet()
	case typeURL == wire.RelayedType && view.Relay:
		return s.relayedUndivided()
	case typeURL == wire.RuntimeType && view.Draw != 0:
		return s.runtimeLayers(view)
	case typeURL == wire.StagedType:
		return s.empty
	}
	k := s.types[typeURL]
	if k == nil {
		return s.empty
	}
	set := k.view(view.Client)
	if typeURL == wire.VirtualHostType && !view.Parts {
		set = set.undivided()
	}
	switch {
	case view.Sources != (compile.Sources{}) && compile.HasSources(typeURL):
		from := view.Sources
		view.Sources = compile.Sources{}
		return s.Set(typeURL, view).withSources(typeURL, from)
	case typeURL == wire.ExtensionConfigType && view.Envoy:
		return set.forEnvoy(view)
	case typeURL == wire.VirtualHostType && view.Envoy && view.Client == compile.ViewDelta:
		return set.withIndexedRoutes()
	case typeURL == wire.ClusterType && view.Roots != "":
		roots := view.Roots
		view.Roots = ""
		return s.Set(typeURL, view).withRoots(roots)
	case typeURL == wire.ClusterType && view.Envoy:
		return set.withEnvoysClusters()
	case typeURL == wire.ListenerType && view.Envoy:
		view.Envoy = false
		return s.Set(typeURL, view).withHTTPS(httpsVariant{view.InternalTLS})
	case typeURL == wire.ListenerType && view.Listen != (compile.ListenOptions{}):
		return set.withListen(view.Listen)
	case typeURL == wire.RouteConfigurationType:
		return s.routeConfigurations(set, view)
	}
	return set
}

func (k *typeSets) view(v compile.View) *Set {
	if v > 0 && v < viewCount && k.views[v] != nil {
		return k.views[v]
	}
	return k.base
}

// typeEdit builds the next version of a type's sets.
type typeEdit struct {
	before *typeSets
	to     wire.Version
	base   *edit
	views  [viewCount]*edit
	split  [viewCount]bool // views that get a set of their own
}

func (e *typeEdit) baseEdit() *edit {
	if e.base == nil {
		e.base = e.before.base.edit(e.to)
	}
	return e.base
}

// viewEdit returns the edit of a view's set; nil where the view is base.
func (e *typeEdit) viewEdit(v compile.View) *edit {
	if e.views[v] == nil && e.before.views[v] != nil {
		e.views[v] = e.before.views[v].edit(e.to)
	}
	return e.views[v]
}

func (e *typeEdit) put(r *Resource) {
	if r.view != compile.ViewAll {
		v := e.viewEdit(r.view)
		if v == nil {
			// The first resource of its view: the view gets a set of its own, which begins as
			// the base in the middle of its edit.
			v = e.branch(r.view)
		}
		v.put(r)
		return
	}
	e.baseEdit().put(r)
	for view := compile.View(1); view < viewCount; view++ {
		if v := e.viewEdit(view); v != nil {
			if own, ok := v.byName.Get([]byte(r.Name)); !ok || own.view == compile.ViewAll {
				v.put(r)
			}
		}
	}
}

func (e *typeEdit) branch(view compile.View) *edit {
	base := e.baseEdit()
	set := *base.set
	set.variants = &variants{}
	e.views[view] = &edit{
		set: &set, to: e.to, dirty: true,
		byName: base.byName.Commit().Txn(), byRev: base.byRev.Commit().Txn(), gone: base.gone.Commit().Txn(),
	}
	e.split[view] = true
	return e.views[view]
}

func (e *typeEdit) remove(name string) {
	e.baseEdit().remove(name)
	for view := compile.View(1); view < viewCount; view++ {
		if v := e.viewEdit(view); v != nil {
			v.remove(name)
		}
	}
}

// bump bumps a version in each set that only loses resources, and returns the bumped
// resources. One of all views is bumped in all of them, for a relay gets it as a single
// resource.
func (e *typeEdit) bump() (bumped []*Resource) {
	for view := range viewCount {
		of := e.base
		if view != compile.ViewAll {
			of = e.views[view]
		}
		if of == nil {
			continue
		}
		r := of.bump(view)
		if r == nil {
			continue
		}
		bumped = append(bumped, r)
		if r.view != compile.ViewAll {
			continue
		}
		e.baseEdit().adopt(r)
		for other := compile.View(1); other < viewCount; other++ {
			if v := e.viewEdit(other); v != nil {
				v.adopt(r)
			}
		}
	}
	return bumped
}

// commit returns the edited sets, or nil when nothing changed, and the bumped resources.
func (e *typeEdit) commit() (_ *typeSets, bumped []*Resource) {
	k := *e.before
	changed := false
	bumped = e.bump()
	if e.base != nil {
		if set := e.base.commit(e.before.base); set != nil {
			k.base, changed = set, true
		}
	}
	for view, v := range e.views {
		if v == nil {
			continue
		}
		before := e.before.views[view]
		if e.split[view] {
			before = e.before.base
		}
		if set := v.commit(before); set != nil {
			k.views[view], changed = set, true
		}
	}
	if !changed {
		return nil, nil
	}
	return &k, bumped
}
