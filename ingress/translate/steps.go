package translate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
)

// A translation is a set of steps. Each step records the topics that it reads, and runs again only
// when one of them changes. A topic is a Key: an object, all objects of a kind (no name), or the facts
// that other steps state under it. Facts are read only in later phases, so one pass is enough.
type phase int

// An Ingress or APISIX object has a step in each phase from indexing to serving. The last is one step for the whole
// Gateway API. An HTTPRoute or GRPCRoute is also indexed and certified, for its hosts. A policy has steps only for
// targeting and serving, and a GatewayProxy only for serving.
const (
	targeting  phase = iota // which objects a policy is for
	indexing                // which hosts and paths the object names
	converting              // what it converts to, given the settings of its hosts
	certifying              // which of its certificates are served
	serving                 // its routes with the guards of other objects, and its report
	gatewayAPI
	phases
)

type stepID struct {
	phase  phase
	object Key
}

// step is what one run of a step read and produced.
type step struct {
	origin  origin
	reads   map[Key]bool
	facts   map[Key][]any
	items   map[resource.Key]*Item // without endpoints
	reports map[Key]*Report
}

// origin identifies an object, and orders objects by who wins a conflict.
type origin struct {
	Key
	created int64
}

func originOf(o *Object) origin { return origin{o.Key(), o.CreationTimestamp.Unix()} }

func (a origin) compare(b origin) int {
	return cmp.Or(cmp.Compare(a.created, b.created), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name), strings.Compare(a.Kind, b.Kind))
}

// fact is a comparable value that an object states about a topic.
type fact struct {
	origin
	value any
}

// topic holds facts, the oldest first. Steps see only the oldest fact of each value, so one more
// object that states the same as others runs none of them again.
type topic struct{ all, distinct []fact }

// state adds a fact. An object states the facts of a topic in one phase only.
func (t *translator) state(about Key, value any) { t.facts[about] = append(t.facts[about], value) }

// stated returns the oldest fact of each value.
func (t *translator) stated(about Key) []fact {
	t.reads[about] = true
	return t.topics[about].distinct
}

// oldest returns the first object that stated a fact.
func (t *translator) oldest(about Key) (origin, bool) {
	if facts := t.stated(about); len(facts) > 0 {
		return facts[0].origin, true
	}
	return origin{}, false
}

// Changes name what an Update changed.
type Changes struct {
	// Items were added, changed or removed.
	Items []resource.Key
	// Owners are the objects that gained or lost an item, or one of whose items changed.
	Owners []Key
	// Reports were added, replaced or removed.
	Reports []Key
	// Services is set if Plan.Services, Plan.Obsolete and Plan.Records were replaced.
	Services bool
}

// update is one pass over the steps that have to run.
type update struct {
	*Plan
	cluster Cluster
	dirty   [phases]map[Key]bool
	// restated and held are the topics and items to which steps added, or from which they removed.
	restated map[Key]bool
	held     map[resource.Key]bool
	changes  Changes
}

func (p *Plan) newUpdate(c Cluster) *update {
	u := &update{Plan: p, cluster: c, restated: map[Key]bool{}, held: map[resource.Key]bool{}}
	for i := range u.dirty {
		u.dirty[i] = map[Key]bool{}
	}
	return u
}

// Update makes the plan that of the cluster, in which the given objects were added, changed or
// removed. For EndpointSlices there is Refresh. The work is proportional to the Ingresses and APISIX
// objects that are affected; a change that affects the Gateway API visits all its routes.
func (p *Plan) Update(c Cluster, changed []Key) Changes {
	u := p.newUpdate(c)
	for _, key := range changed {
		for _, about := range topicsOf(key) {
			u.invalidate(about)
		}
		u.start(key)
	}
	u.run()
	for _, key := range changed {
		if key.Kind == "Service" { // its IP family selects the endpoints
			u.changes.Items = append(u.changes.Items, p.Refresh(c, key)...)
		}
	}
	return u.changes
}

// start makes the first step of an object run, if it has steps.
func (u *update) start(key Key) {
	switch {
	case slices.Contains(policyKinds, key.Kind):
		u.dirty[targeting][key] = true
	case slices.Contains(indexedKinds, key.Kind):
		u.dirty[indexing][key] = true
	case key.Kind == proxyKind:
		u.dirty[serving][key] = true
	}
}

// topicsOf returns the topics that an object is part of.
func topicsOf(k Key) []Key { return []Key{k, {Kind: k.Kind, Namespace: k.Namespace}, {Kind: k.Kind}} }

// Reads reports whether a change of an object can change the plan. For EndpointSlices there is Refresh.
func (p *Plan) Reads(k Key) bool {
	return slices.Contains(classedKinds, k.Kind) || slices.Contains(policyKinds, k.Kind) || k.Kind == proxyKind ||
		slices.ContainsFunc(topicsOf(k), func(about Key) bool { return len(p.readers[about]) > 0 })
}

func (u *update) invalidate(about Key) {
	for id := range u.readers[about] {
		u.dirty[id.phase][id.object] = true
	}
}

func (u *update) run() {
	for phase := range phases {
		for key := range u.dirty[phase] {
			t := newTranslator(u.Plan, u.cluster)
			t.run(phase, key)
			u.replace(stepID{phase, key}, t.step)
			if phase < serving {
				u.dirty[phase+1][key] = true
			}
		}
		for about := range u.restated {
			u.summarize(about)
		}
		clear(u.restated)
	}
	for key := range u.held {
		u.merge(key)
	}
	u.untie()
	u.changes.Services = len(u.dirty[gatewayAPI]) > 0
}

// replace withdraws what a step produced when it last ran, and adds what it produced now.
func (u *update) replace(id stepID, now *step) {
	old := cmp.Or(u.steps[id], &step{})
	u.steps[id] = now
	if len(now.reads)+len(now.facts)+len(now.items)+len(now.reports) == 0 {
		delete(u.steps, id)
	}
	for about := range old.reads {
		if !now.reads[about] {
			removeFrom(u.readers, about, id)
		}
	}
	for about := range now.reads {
		addTo(u.readers, about, id)
	}
	u.replaceFacts(old, now)
	u.replaceItems(id.phase, old, now)
	for key := range old.reports {
		if now.reports[key] == nil {
			delete(u.Reports, key)
			u.changes.Reports = append(u.changes.Reports, key)
		}
	}
	for key, report := range now.reports {
		if u.Reports[key] != report {
			u.Reports[key] = report
			u.changes.Reports = append(u.changes.Reports, key)
		}
	}
}

func (u *update) replaceFacts(old, now *step) {
	position := func(all []fact, o origin) int {
		at, _ := slices.BinarySearchFunc(all, o, func(f fact, o origin) int { return f.compare(o) })
		return at
	}
	for about, values := range old.facts {
		t := u.topics[about]
		at := position(t.all, old.origin)
		t.all = slices.Delete(t.all, at, at+len(values))
		u.topics[about], u.restated[about] = t, true
	}
	for about, values := range now.facts {
		t := u.topics[about]
		at := position(t.all, now.origin)
		for i, value := range values {
			t.all = slices.Insert(t.all, at+i, fact{now.origin, value})
		}
		u.topics[about], u.restated[about] = t, true
	}
}

// summarize finds the distinct facts of a topic, and invalidates its readers if they changed.
func (u *update) summarize(about Key) {
	t, seen := u.topics[about], map[any]bool{}
	var distinct []fact
	for i, f := range t.all {
		if (i == 0 || f.value != t.all[i-1].value) && !seen[f.value] {
			seen[f.value], distinct = true, append(distinct, f)
		}
	}
	if !slices.Equal(distinct, t.distinct) {
		u.invalidate(about)
	}
	u.topics[about] = (topic{t.all, distinct})
	if len(t.all) == 0 {
		delete(u.topics, about)
	}
}

// holder is an item as the step of one object has it.
type holder struct {
	origin origin
	phase  phase
	item   *Item
}

func (u *update) replaceItems(phase phase, old, now *step) {
	position := func(key resource.Key, o origin) int {
		at, _ := slices.BinarySearchFunc(u.holders[key], o, func(h holder, o origin) int { return cmp.Or(h.origin.compare(o), cmp.Compare(h.phase, phase)) })
		return at
	}
	for key, item := range old.items {
		at := position(key, old.origin)
		u.holders[key] = slices.Delete(u.holders[key], at, at+1)
		if now.items[key] == nil {
			u.held[key], u.changes.Owners = true, append(u.changes.Owners, item.Owners...)
		}
	}
	for key, item := range now.items {
		u.holders[key] = slices.Insert(u.holders[key], position(key, now.origin), holder{now.origin, phase, item})
		was := old.items[key]
		switch {
		case was == nil || !was.sameAs(item) || old.origin != now.origin:
			u.held[key], u.changes.Owners = true, append(u.changes.Owners, item.Owners...)
		case !slices.Equal(was.Owners, item.Owners):
			u.held[key], u.changes.Owners = true, append(u.changes.Owners, difference(was.Owners, item.Owners)...)
		}
	}
}

// sameAs reports whether two items of steps are equal but for their owners.
func (i *Item) sameAs(other *Item) bool {
	return i.Digest == other.Digest && i.rank == other.rank && slices.Equal(i.backends, other.backends)
}

// difference returns the keys that only one of the lists has.
func difference(a, b []Key) []Key {
	in := map[Key]int{}
	for _, key := range a {
		in[key] |= 1
	}
	for _, key := range b {
		in[key] |= 2
	}
	maps.DeleteFunc(in, func(_ Key, lists int) bool { return lists == 3 })
	return slices.Collect(maps.Keys(in))
}

// merge makes the plan's item of the oldest holder's, with the owners of all.
func (u *update) merge(key resource.Key) {
	old, holders := cmp.Or(u.Items[key], &Item{}), u.holders[key]
	for _, b := range old.backends {
		removeFrom(u.users, b.service, key)
	}
	item := &Item{}
	if len(holders) == 0 {
		delete(u.holders, key)
		delete(u.Items, key)
	} else {
		*item = *holders[0].item
		item.Owners = make([]Key, 0, len(old.Owners)+1)
		for _, h := range holders {
			item.own(h.item.Owners...)
		}
		if len(item.backends) > 0 {
			item.refresh(u.cluster)
		}
		for _, b := range item.backends {
			addTo(u.users, b.service, key)
		}
		u.Items[key] = item
	}
	if item.Digest != old.Digest {
		u.changes.Items = append(u.changes.Items, key)
	}
}

func addTo[K, T comparable](sets map[K]map[T]bool, key K, member T) {
	if sets[key] == nil {
		sets[key] = map[T]bool{}
	}
	sets[key][member] = true
}

func removeFrom[K, T comparable](sets map[K]map[T]bool, key K, member T) {
	delete(sets[key], member)
	if len(sets[key]) == 0 {
		delete(sets, key)
	}
}
