package snapshot

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"weak"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// This file derives the interim snapshots through which an Envoy gets from one revision to another without admitting a request that
// both refuse. See "Between two revisions" in server/xds/DESIGN.md.

// interim describes a snapshot in which some credentials are left out and some routes are closed.
type interim struct {
	// toward is the revision that it leads to.
	toward weak.Pointer[Snapshot]
	// hostsOnly: the Envoy must get nothing but the virtual hosts.
	hostsOnly bool
}

// IsInterim reports whether the snapshot is a step between two revisions.
func (s *Snapshot) IsInterim() bool { return s.interim != nil }

// HostsOnly reports whether the snapshot is a step of which an Envoy must get nothing but the virtual hosts.
func (s *Snapshot) HostsOnly() bool { return s.interim != nil && s.interim.hostsOnly }

// steps caches what all Envoys share that hold exactly one earlier snapshot.
type steps struct {
	markOnce sync.Once
	mark     compile.GuardsMark

	mu   sync.Mutex
	from map[weak.Pointer[Snapshot]]*step
}

// step is the way from an earlier snapshot.
type step struct {
	areas Areas

	mu sync.Mutex
	// interims has the first interim snapshot, or nil for none, by Held.InlineHosts.
	interims map[bool]*Snapshot
}

// GuardsMark returns that of the snapshot's route configuration, or "" if it has none.
func (s *Snapshot) GuardsMark() compile.GuardsMark {
	s.steps.markOnce.Do(func() {
		if r, found := s.compiled(wire.RouteConfigurationType).Get(compile.RouteConfig); found {
			s.steps.mark = compile.GuardsMarkOf(r.Body)
		}
	})
	return s.steps.mark
}

func (s *Snapshot) stepFrom(at *Snapshot) *step {
	key := weak.Make(at)
	s.steps.mu.Lock()
	defer s.steps.mu.Unlock()
	one, found := s.steps.from[key]
	if found {
		return one
	}
	one = &step{areas: HeldAt(at, false).areas(s)}
	if s.steps.from == nil {
		s.steps.from = map[weak.Pointer[Snapshot]]*step{}
	}
	if len(s.steps.from) < maxVariants {
		s.steps.from[key] = one
	}
	return one
}

// AreasSince returns the areas in which s may differ from another snapshot. The caller must not modify them.
func (s *Snapshot) AreasSince(at *Snapshot) Areas { return s.stepFrom(at).areas }

// Step returns what an Envoy gets next on its way to s, after it has answered all that it was sent of the snapshot at. That is s
// itself, an interim snapshot, or at again if the Envoy has refused something without which no further step is safe.
// areas are those in which s may differ from what it holds.
func (s *Snapshot) Step(at *Snapshot, held Held) (_ *Snapshot, areas Areas) {
	if !held.isAt(at) {
		areas = held.areas(s)
		if !areas.Mix() {
			return s, areas
		}
		return cmp.Or(s.interimAfter(at, held), s), areas
	}
	shared := s.stepFrom(at)
	if !shared.areas.Mix() {
		return s, shared.areas
	}
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if _, found := shared.interims[held.InlineHosts]; !found {
		if shared.interims == nil {
			shared.interims = map[bool]*Snapshot{}
		}
		shared.interims[held.InlineHosts] = s.interimAfter(at, held)
	}
	return cmp.Or(shared.interims[held.InlineHosts], s), shared.areas
}

// isAt reports whether exactly a snapshot is held.
func (h Held) isAt(s *Snapshot) bool {
	exact := func(t HeldType) bool { return t.Snapshot == s && len(t.Except) == 0 && !t.Unknown }
	return exact(h.Hosts) && exact(h.Filters) && exact(h.Secrets) && h.Mark == s.GuardsMark() && !h.Returned
}

// closures is what stays closed between what an Envoy holds and a snapshot.
type closures struct {
	credentials map[compile.Credential]bool
	// keyFilters are the resources that may have those credentials, with what is held of them.
	keyFilters []difference
	hosts      map[string]*compile.ClosedHost
}

// interimAfter closes first what the Envoy holds, and then changes everything else. It returns nil once the Envoy may get s.
func (s *Snapshot) interimAfter(at *Snapshot, held Held) *Snapshot {
	c := held.closures(s)
	var next *Snapshot
	switch before := c.withoutCredentials(func(d difference) Version { return d.held }); {
	case len(before) > 0:
		next = at.with(func(n *Snapshot) { n.replace(before) })
		next.interim = &interim{toward: weak.Make(s)}
	case slices.ContainsFunc(slices.Collect(maps.Values(c.hosts)), func(h *compile.ClosedHost) bool { return h.ClosesMore }):
		next = at.with(func(n *Snapshot) { n.replace(c.closedHosts(func(h *compile.ClosedHost) []byte { return h.Before })) })
		next.interim = &interim{toward: weak.Make(s), hostsOnly: held.Returned} // it lacks other parts of at
	default:
		after := c.withoutCredentials(func(d difference) Version { return d.next })
		after = append(after, c.closedHosts(func(h *compile.ClosedHost) []byte { return h.After })...)
		if len(after) == 0 {
			return nil
		}
		next = s.with(func(n *Snapshot) { n.replace(after) })
		next.interim = &interim{toward: weak.Make(s)}
	}
	if at.sameStep(next) {
		return at
	}
	return next
}

// sameStep reports whether two interim snapshots have the same goal and content.
func (s *Snapshot) sameStep(o *Snapshot) bool {
	differs := func(typeURL string) bool { return s.compiled(typeURL).Digest() != o.compiled(typeURL).Digest() }
	return s.interim != nil && *s.interim == *o.interim && s.version == o.version &&
		!slices.ContainsFunc([]string{wire.VirtualHostType, wire.ExtensionConfigType, wire.SecretType}, differs)
}

// closures decides what must be closed while the areas that differ from a snapshot change.
func (h Held) closures(to *Snapshot) (c closures) {
	areas := h.markedAreas(to.GuardsMark())
	wide := len(areas) - areas.count(areaOwnSwitch) // the areas that may concern any request
	var callers []difference
	for d := range h.besideRoutes(to) {
		area := d.area()
		external := strings.HasPrefix(area, areaOfRoutes) || strings.HasPrefix(area, areaOfRules)
		switch {
		case area == "" || (external && !d.replacesGuard()):
			continue
		case !external:
			callers = append(callers, d)
		}
		areas = areas.With(area)
	}
	wide += areas.count(areaOfRules)
	if slices.ContainsFunc(callers, func(d difference) bool { return h.Returned || d.held.Unknown }) {
		wide, callers = len(areas)-areas.count(areaOfRoutes), nil // nobody knows which callers are concerned
	}
	switch external := areas.count(areaOfRoutes); {
	case wide > 1:
		c.hosts = h.closeAllHosts(to)
	case h.InlineHosts && external == 0 && slices.Equal(areas, Areas{areaRules}):
	case wide > 0 || external > 1:
		c.hosts = h.closeRoutes(to, compile.AnyGuards)
	case external > 0:
		c.hosts = h.closeRoutes(to, compile.InlineGuards)
	}
	if len(callers) > 0 && (areas.Mix() || h.routesDiffer(to)) {
		c.credentials, c.keyFilters = h.changedCredentials(to, callers)
	}
	return c
}

// routesDiffer reports whether a request's route may have other guards in a snapshot, and is not closed.
func (h Held) routesDiffer(to *Snapshot) bool {
	for d := range h.Hosts.differences(wire.VirtualHostType, to) {
		if closed := d.closeRoutes(compile.AnyGuards); closed != nil && closed.ClosesMore {
			return true
		}
	}
	return false
}

// closeRoutes returns the virtual hosts that have a route with other guards in a snapshot, by name.
func (h Held) closeRoutes(to *Snapshot, strictness compile.Strictness) map[string]*compile.ClosedHost {
	hosts := map[string]*compile.ClosedHost{}
	var removed []difference
	taken := map[string]bool{} // Envoy refuses a domain in two virtual hosts
	for d := range h.Hosts.differences(wire.VirtualHostType, to) {
		if d.next.Resource == nil {
			removed = append(removed, d)
			continue
		}
		for _, domain := range compile.Domains(d.next.body()) {
			taken[domain] = true
		}
		closed := d.closeRoutes(strictness)
		if _, refused := h.Hosts.Except[d.name]; refused && closed != nil && closed.ClosesMore { // perhaps for a match, which a closed route has too
			closed = compile.CloseHost(d.held.body(), d.next.body())
		}
		if closed != nil {
			hosts[d.name] = closed
		}
	}
	for _, d := range removed {
		free := slices.DeleteFunc(d.domains(), func(domain string) bool { return taken[domain] })
		if closed := compile.CloseHost(d.held.body(), compile.HostWithoutRoutes(d.name, free)); closed != nil {
			hosts[d.name] = closed
		}
	}
	return hosts
}

// closeAllHosts is closeRoutes for every route.
func (h Held) closeAllHosts(to *Snapshot) map[string]*compile.ClosedHost {
	hosts := h.closeRoutes(to, compile.AnyGuards)
	for r := range to.compiled(wire.VirtualHostType).All() {
		if closed := compile.CloseHost(h.Hosts.get(r.TypeURL, r.Name).body(), r.Body); closed != nil {
			hosts[r.Name] = closed
		}
	}
	return hosts
}

// closeRoutes is [compile.CloseRoutes] for a virtual host that may be new, removed or unknown.
func (d difference) closeRoutes(strictness compile.Strictness) *compile.ClosedHost {
	if d.next.Resource == nil {
		return compile.CloseHost(d.held.body(), compile.HostWithoutRoutes(d.name, d.domains()))
	}
	return compile.CloseRoutes(d.held.body(), d.next.body(), strictness)
}

// domains returns those of the virtual host that is held.
func (d difference) domains() []string {
	if d.held.Unknown {
		return compile.DomainsOfName(d.name)
	}
	return compile.Domains(d.held.body())
}

func (c closures) closedHosts(body func(*compile.ClosedHost) []byte) (hosts []Upsert) {
	for name, closed := range c.hosts {
		hosts = append(hosts, Upsert{Key: compile.Key{TypeURL: wire.VirtualHostType, Name: name}, Body: body(closed), View: compile.ViewDelta})
	}
	return hosts
}

// changedCredentials returns the credentials that only one side has or whose consumers differ, and the resources that may have them.
// changed are the differences in credentials and consumers.
func (h Held) changedCredentials(to *Snapshot, changed []difference) (map[compile.Credential]bool, []difference) {
	holds := func(d difference) bool { return compile.HoldsCredentials(d.typeURL, d.name) }
	consumers := h.changedConsumers(to, slices.DeleteFunc(slices.Clone(changed), holds))
	filters := slices.DeleteFunc(changed, func(d difference) bool { return !holds(d) })
	listed := map[string]bool{}
	for _, d := range filters {
		listed[d.name] = true
	}
	addUnchanged := func(typeURL, prefix string) {
		for r := range to.compiled(typeURL).Under(prefix) {
			if !listed[r.Name] {
				filters = append(filters, difference{typeURL, r.Name, Version{Resource: r}, Version{Resource: r}})
			}
		}
	}
	addUnchanged(wire.ExtensionConfigType, plugin.FewKeys) // its keys stay when they move into shards
	if len(consumers) > 0 {
		addUnchanged(wire.ExtensionConfigType, wire.KeyShardPrefix)
		addUnchanged(wire.SecretType, wire.CredentialSecrets)
	}
	const old, now = 1, 2
	sides := map[compile.Credential]int{}
	for _, d := range filters {
		for side, v := range map[int]Version{old: d.held, now: d.next} {
			for _, credential := range compile.Credentials(d.typeURL, d.name, v.body()) {
				sides[credential] |= side
			}
		}
	}
	closed := map[compile.Credential]bool{}
	for credential, side := range sides {
		if side != old|now || consumers[credential.Consumer] {
			closed[credential] = true
		}
	}
	return closed, filters
}

// withoutCredentials returns the resources of one side that have closed credentials, without those. A nil body removes its resource.
func (c closures) withoutCredentials(side func(difference) Version) (filters []Upsert) {
	closed := func(credential compile.Credential) bool { return c.credentials[credential] }
	for _, d := range c.keyFilters {
		body := side(d).body()
		if !slices.ContainsFunc(compile.Credentials(d.typeURL, d.name, body), closed) {
			continue
		}
		u := Upsert{Key: compile.Key{TypeURL: d.typeURL, Name: d.name}}
		if d.typeURL == wire.ExtensionConfigType {
			u.Body = compile.WithoutCredentials(d.name, body, closed)
		}
		filters = append(filters, u)
	}
	return filters
}

// replace changes resources of a snapshot that nobody has seen yet, and removes those with a nil body. Their types get a lineage of their
// own, because sets of one lineage are compared by revision.
func (s *Snapshot) replace(changes []Upsert) {
	s.types, s.inline, s.manifests, s.relayed, s.steps, s.candidate = maps.Clone(s.types), &inlineRoutes{}, &manifests{}, &relayed{}, &steps{}, nil
	own := &lineage{}
	edits := map[string]*typeEdit{}
	for _, u := range changes {
		e := edits[u.TypeURL]
		if e == nil {
			e = &typeEdit{before: s.types[u.TypeURL].in(own, s.version.Epoch), to: s.version}
			edits[u.TypeURL] = e
		}
		if u.Body == nil {
			e.remove(u.Name)
			continue
		}
		if r, found := e.before.view(u.View).Get(u.Name); found {
			u.Origins = r.Origins
		}
		e.put(encodeResource(u, s.version))
	}
	for typeURL, e := range edits {
		if k, _ := e.commit(); k != nil {
			s.types[typeURL] = k
		}
	}
	if edits[wire.VirtualHostType] != nil { // in state of the world, it has them inline
		s.types[wire.RouteConfigurationType] = s.types[wire.RouteConfigurationType].in(own, s.version.Epoch)
	}
}

// in returns the sets of a type, which may be nil, as those of another lineage.
func (k *typeSets) in(l *lineage, epoch uint64) *typeSets {
	if k == nil {
		return &typeSets{base: newSet(l, epoch)}
	}
	move := func(t *Set) *Set {
		if t == nil {
			return nil
		}
		moved := *t
		moved.lineage, moved.variants, moved.past = l, &variants{}, nil
		return &moved
	}
	moved := &typeSets{base: move(k.base)}
	for view, t := range k.views {
		moved.views[view] = move(t)
	}
	return moved
}
