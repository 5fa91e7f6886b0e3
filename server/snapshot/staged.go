package snapshot

import (
	"bytes"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// cohort is the decoded resource wire.StagedRollout. It is immutable.
type cohort struct {
	resource *Resource
	rollout  uint64
	nodes    []string // sorted

	started    time.Time
	dataPlanes int // of both sides, at the start

	// steps has the step, from 1, of the members of the current and the next step, by wire.Draw. watched are
	// some of both, which always count requests.
	steps   map[uint32]uint32
	watched []uint32
}

// For returns the side of the snapshot that a data plane gets: the candidate if its id is in the
// cohort of a rollout, and else s, which is the stable side.
func (s *Snapshot) For(node string) *Snapshot {
	if s == nil || s.candidate == nil || node == "" {
		return s
	}
	if _, member := slices.BinarySearch(s.cohort.nodes, node); member {
		return s.candidate
	}
	return s
}

// Candidate returns the candidate side; without a rollout, s.
func (s *Snapshot) Candidate() *Snapshot {
	if s.candidate == nil {
		return s
	}
	return s.candidate
}

// Side returns the id of the running rollout, or 0, and whether s is its candidate. s may be nil.
func (s *Snapshot) Side() (rollout uint64, candidate bool) {
	if s == nil || s.cohort == nil {
		return 0, false
	}
	return s.cohort.rollout, s.candidate == nil
}

// with returns a copy of the snapshot in which both sides are changed.
func (s *Snapshot) with(change func(*Snapshot)) *Snapshot {
	c := *s
	change(&c)
	if c.candidate != nil {
		c.candidate = c.candidate.with(change)
	}
	return &c
}

// NextStaged is Next for a group that has a rollout, or had one in s. Each delta leads from its side of
// s; without a rollout s is both sides. If r is nil, the result has no candidate. It costs O(deltas), and
// O(staged resources) when a rollout ends or its cohort changes.
func (s *Snapshot) NextStaged(v wire.Version, stable, candidate compile.Delta, r *musterv1.Rollout) *Snapshot {
	up, remove := upsertsOf(stable), slices.Clone(stable.Remove)
	onStable := s.after(stable)
	var touch []Upsert
	if s.candidate != nil && s.cohort.rollout != r.GetId() {
		var back []Upsert
		back, touch = s.renumberStable(v, onStable)
		up = append(up, back...)
	}
	if r == nil {
		for staged := range s.staged().All() {
			remove = append(remove, compile.Key{TypeURL: wire.StagedType, Name: staged.Name})
		}
		return s.apply(v, up, remove, touch)
	}
	onCandidate := s.Candidate().after(candidate)
	for key := range onCandidate {
		if _, ok := onStable[key]; !ok {
			onStable[key] = s.viewsOf(key)
		}
	}
	for key, have := range onStable {
		want, ok := onCandidate[key]
		if !ok {
			want = s.Candidate().viewsOf(key)
		}
		staged := stage(key, have, want)
		up = append(up, staged...)
		for _, name := range stagedNames(key) {
			_, exists := s.staged().Get(name)
			if exists && !slices.ContainsFunc(staged, func(u Upsert) bool { return u.Name == name }) {
				remove = append(remove, compile.Key{TypeURL: wire.StagedType, Name: name})
			}
		}
	}
	// The state has only ids of valid UTF-8, so this cannot fail.
	body, _ := proto.MarshalOptions{Deterministic: true}.Marshal(forRelays(r))
	up = append(up, Upsert{Key: compile.Key{TypeURL: wire.StagedType, Name: wire.StagedRollout}, Body: body})
	return s.apply(v, up, remove, touch)
}

// forRelays returns what servers and relays need to know of a rollout.
func forRelays(r *musterv1.Rollout) *musterv1.Rollout {
	m := &musterv1.Rollout{Id: r.GetId(), Cohort: r.GetCohort(), StartedAt: r.GetStartedAt(), DataPlanes: r.GetDataPlanes()}
	if r.GetMembers() != nil {
		m.Step, m.Members = r.GetStep(), r.GetMembers()
	}
	return m
}

// byView is the resources of one type and name; nil for a view without one of its own.
type byView [viewCount]*Upsert

func (s *Snapshot) viewsOf(key compile.Key) (all byView) {
	k := s.types[key.TypeURL]
	if k == nil {
		return all
	}
	for view := range viewCount {
		if r, ok := k.view(view).byName.Get([]byte(key.Name)); ok && r.view == view {
			all[view] = &Upsert{Key: key, Version: r.Version, Body: r.Body, Origins: r.Origins, View: view}
		}
	}
	return all
}

// after returns the resources that a delta leaves under each key that it touches. Those that it puts have
// no version.
func (s *Snapshot) after(d compile.Delta) map[compile.Key]byView {
	result := map[compile.Key]byView{}
	for _, key := range d.Remove {
		result[key] = byView{}
	}
	for _, u := range upsertsOf(d) {
		all, ok := result[u.Key]
		if !ok {
			all = s.viewsOf(u.Key)
		}
		all[u.View] = &u
		result[u.Key] = all
	}
	return result
}

func sameBody(a, b *Upsert) bool {
	if a == nil || b == nil {
		return a == b
	}
	return bytes.Equal(a.Body, b.Body)
}

// stage returns the staged resources that replace the stable ones of a key; none if the sides are equal.
func stage(key compile.Key, stable, candidate byView) (staged []Upsert) {
	if slices.EqualFunc(stable[:], candidate[:], sameBody) {
		return nil
	}
	names := stagedNames(key)
	for view, u := range candidate {
		if u != nil {
			staged = append(staged, Upsert{Key: compile.Key{TypeURL: wire.StagedType, Name: names[view]}, Body: u.Body, Origins: u.Origins})
		}
	}
	if staged == nil {
		staged = []Upsert{{Key: compile.Key{TypeURL: wire.StagedType, Name: names[viewCount]}}}
	}
	return staged
}

// stagedNames returns the names that staged resources of a key may have: one for each view, and last
// that of a removal.
func stagedNames(key compile.Key) []string {
	return append(RelayNames(key), wire.RelayedName(wire.ViewRemoved, key.TypeURL, key.Name))
}

// staged returns the resources of wire.StagedType, which Set hides from data planes.
func (s *Snapshot) staged() *Set {
	if k := s.types[wire.StagedType]; k != nil {
		return k.base
	}
	return s.empty
}

// stagedKeys returns the keys at which the sides differ.
func (s *Snapshot) stagedKeys() map[compile.Key]bool {
	keys := map[compile.Key]bool{}
	for r := range s.staged().All() {
		addKey(keys, compile.Key{TypeURL: wire.StagedType, Name: r.Name})
	}
	return keys
}

// addKey adds the key of a stable resource, or the one that a staged resource replaces.
func addKey(keys map[compile.Key]bool, key compile.Key) {
	if key.TypeURL != wire.StagedType {
		keys[key] = true
	} else if _, typeURL, name, ok := wire.ParseRelayedName(key.Name); ok && typeURL != wire.StagedType {
		keys[compile.Key{TypeURL: typeURL, Name: name}] = true
	}
}

// renumberStable gives the version v to the stable resources that the cohort returns to. Envoy shows
// only the versions of its resources; with old ones, a lagging server would send it the candidate
// again. touch is the resources that the cohort only loses. changed is the stable side's change at v.
func (s *Snapshot) renumberStable(v wire.Version, changed map[compile.Key]byView) (up, touch []Upsert) {
	for key := range s.stagedKeys() {
		stable, ok := changed[key]
		if !ok {
			stable = s.viewsOf(key)
		}
		candidate := s.candidate.viewsOf(key)
		for view, u := range stable {
			switch {
			case u == nil && candidate[view] != nil:
				touch = append(touch, *candidate[view])
			case u != nil && u.Version != "":
				_, content, _ := wire.ParseVersion(u.Version)
				renumbered := *u
				renumbered.Version = string(append(v.Append(nil), '.')) + content
				up = append(up, renumbered)
			}
		}
	}
	return up, touch
}

// deriveCandidate sets the candidate side of s, which follows before by the given changes. A cohort that
// cannot be decoded has no members.
//
// The candidate has a lineage of its own, because sets of one lineage are compared by revision. It
// gets a new one whenever the cohort changes, so that new members see versions of that revision.
func (s *Snapshot) deriveCandidate(before *Snapshot, upsert []Upsert, remove []compile.Key) {
	r, ok := s.staged().Get(wire.StagedRollout)
	if !ok {
		return
	}
	from, keys := before.candidate, map[compile.Key]bool{}
	if from != nil && before.cohort.resource.SameContent(r) {
		s.cohort = before.cohort
		for _, u := range upsert {
			addKey(keys, u.Key)
		}
		for _, key := range remove {
			addKey(keys, key)
		}
	} else {
		var m musterv1.Rollout
		if proto.Unmarshal(r.Body, &m) != nil {
			return
		}
		slices.Sort(m.GetCohort())
		s.cohort = &cohort{resource: r, rollout: m.GetId(), nodes: m.GetCohort(), started: m.GetStartedAt().AsTime(), dataPlanes: int(m.GetDataPlanes())}
		s.cohort.steps, s.cohort.watched = stepsOf(&m)
		from, keys = s.fork(), s.stagedKeys()
	}
	upsert, remove = nil, nil
	for key := range keys {
		have, want := from.viewsOf(key), s.candidateOf(key)
		removed := false
		for view := range viewCount {
			removed = removed || (have[view] != nil && want[view] == nil)
		}
		if removed {
			remove = append(remove, key)
		}
		for view, u := range want {
			if u == nil {
				continue
			}
			if removed || !sameBody(have[view], u) || !newer(u.Version, have[view].Version) {
				u.Version = "" // new content gets this revision, and equal content keeps its version
			}
			upsert = append(upsert, *u)
		}
	}
	s.candidate = from.edited(s.version, upsert, remove, nil)
	s.candidate.cohort = s.cohort
}

func newer(version, than string) bool {
	a, _, _ := wire.ParseVersion(version)
	b, _, _ := wire.ParseVersion(than)
	return b.Less(a)
}

// candidateOf returns the candidate's resources of a key.
func (s *Snapshot) candidateOf(key compile.Key) (all byView) {
	replaced := false
	for i, name := range stagedNames(key) {
		r, ok := s.staged().Get(name)
		replaced = replaced || ok
		if view := compile.View(i); ok && view < viewCount {
			all[view] = &Upsert{Key: key, Body: r.Body, Origins: r.Origins, View: view}
		}
	}
	if !replaced {
		return s.viewsOf(key)
	}
	return all
}

// fork returns the stable resources in a new lineage that has the same history. It costs O(types).
func (s *Snapshot) fork() *Snapshot {
	n := Empty(s.group, s.version.Epoch)
	n.version, n.sign, n.partial = s.version, s.sign, s.partial
	forked := func(t *Set) *Set {
		if t == nil {
			return nil
		}
		c := *t
		c.lineage, c.variants = n.lineage, &variants{}
		return &c
	}
	for typeURL, k := range s.types {
		if typeURL == wire.StagedType {
			continue
		}
		n.types[typeURL] = &typeSets{base: forked(k.base)}
		for view, set := range k.views {
			n.types[typeURL].views[view] = forked(set)
		}
	}
	return n
}

// crossing returns the changes from a set of another lineage, as when a data plane changes sides. All that
// come from the same content share the result. It includes the newest resource even if its content is
// unchanged, so that the data plane's versions show how new the set is.
func (t *Set) crossing(from *Set) []change {
	key := crossingFrom(from)
	t.variants.mu.Lock()
	changes, ok := t.variants.crossings[key]
	t.variants.mu.Unlock()
	if ok {
		return changes
	}
	for name, r := range t.compare(from) {
		changes = append(changes, change{name, r})
	}
	for _, r := range t.Newest() {
		if at, _ := r.At(); key.newest.Less(at) {
			if had, _ := from.byName.Get([]byte(r.Name)); r.SameContent(had) {
				changes = append(changes, change{r.Name, r})
			}
		}
	}
	t.variants.mu.Lock()
	defer t.variants.mu.Unlock()
	if t.variants.crossings == nil {
		t.variants.crossings = map[crossingKey][]change{}
	}
	if len(t.variants.crossings) < maxCrossings {
		t.variants.crossings[key] = changes
	}
	return changes
}

// maxCrossings bounds the results of crossing that a set keeps.
const maxCrossings = 8

// crossingKey is all that crossing depends on of the earlier set. A pointer would keep that set in memory.
type crossingKey struct {
	digest wire.Digest
	newest wire.Version
}

func crossingFrom(from *Set) crossingKey {
	key := crossingKey{digest: from.digest}
	for _, r := range from.Newest() {
		if at, _ := r.At(); key.newest.Less(at) {
			key.newest = at
		}
	}
	return key
}
