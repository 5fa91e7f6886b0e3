package session

import (
	"time"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// typeState is one type on one stream. It is idle, or a push is under way: the responses
// that bring the client from one set to another. Between pushes there may be single
// responses, such as removals.
type typeState struct {
	typeRules
	rank int

	sub   subscription
	acked acked
	// completed is the version for which the client needs nothing more of this type; zero for none.
	completed wire.Version
	// quarantine holds, by name, what the client refused.
	quarantine map[string]*refusal
	// refusedRemovals has the names whose removal the client refused. That refusal ends when it accepts a response with the name.
	refusedRemovals map[string]bool

	// returned is the snapshot with which the versions of an Envoy that came back were compared, until its first push ends. unknown is set
	// if it speaks state of the world and showed another version.
	returned *snapshot.Snapshot
	unknown  bool

	// requested are names that the next responses answer, whatever the client has of them.
	// False: nobody asked, so only a resource that exists is sent.
	requested map[string]bool
	replyDue  bool // a response is due even if it is empty
	resendAll bool // the client asked for everything again

	push     push
	splits   int        // responses that were split since the push began, because they were refused
	queue    []response // responses that wait for the answers to those in flight
	inFlight []inFlight // responses that the client has not answered, in order
	// skipped are responses of which the client answered only a later one. They count as
	// accepted, but a refusal may still come.
	skipped []inFlight

	heartbeatAt time.Time
	removeAt    time.Time // when leftovers may be removed; zero when none waits for time
	warmUp      warmUp

	// State of the world only.
	lastNonce uint64
	// accepted holds, while refused resources are searched for one by one, those that the
	// client accepted since; nil otherwise.
	accepted map[string]bool
}

// acked is what the client has acknowledged of a type: of each name that it subscribes to
// what set has, apart from the exceptions in leftovers, stale and the quarantine.
type acked struct {
	set *snapshot.Set // nil before the first push
	// snapshot is that of set. It is nil while a client that came back is sent what it lacks.
	snapshot *snapshot.Snapshot
	// floor: no push may lead to an older snapshot.
	floor *snapshot.Snapshot
	// leftovers are resources that the group no longer has and the client still has: of
	// types with removedLast until no route uses them, of others until the next push.
	leftovers map[string]leftover
	// stale are resources of which the client has another content than set, or none.
	stale map[string]serving
}

// leftover is a resource that the client is to lose.
type leftover struct {
	resource *snapshot.Resource // nil when unknown
	// gone is a version without the resource: the client may lose it once every route is
	// at that version.
	gone     wire.Version
	removeAt time.Time // set where the removal waits for time as well
}

// serving is what the client has of a name: nothing, a resource, or something unknown from an
// earlier stream.
type serving struct {
	resource *snapshot.Resource
	unknown  bool
}

func (s serving) exists() bool { return s.resource != nil || s.unknown }

// push is where the responses under way lead. It is zero when there is none.
type push struct {
	set      *snapshot.Set
	snapshot *snapshot.Snapshot
	began    time.Time
}

// busy reports whether responses of the type are in flight or queued.
func (t *typeState) busy() bool { return len(t.inFlight) > 0 || len(t.queue) > 0 }

// idle reports whether a push may begin.
func (t *typeState) idle() bool { return t.push.set == nil && !t.busy() }

// latestSet returns the set that the client has when it has accepted everything sent.
func (t *typeState) latestSet() *snapshot.Set {
	if t.push.set != nil {
		return t.push.set
	}
	return t.acked.set
}

// request queues an answer for a name.
func (t *typeState) request(name string) {
	if t.requested == nil {
		t.requested = map[string]bool{}
	}
	t.requested[name] = true
}

// offer queues a resource that the client did not ask for.
func (t *typeState) offer(name string) {
	if t.requested == nil {
		t.requested = map[string]bool{}
	}
	if !t.requested[name] {
		t.requested[name] = t.sub.has(name)
	}
}

// setStale notes what the client has of a name in the place of the acknowledged set's.
func (t *typeState) setStale(name string, r serving) {
	if t.acked.stale == nil {
		t.acked.stale = map[string]serving{}
	}
	t.acked.stale[name] = r
}

// setMissing notes that the client lacks the acknowledged set's content of a name, which is
// sent again.
func (t *typeState) setMissing(name string) {
	t.request(name)
	if _, ok := t.acked.stale[name]; !ok {
		t.setStale(name, serving{})
	}
}

func (t *typeState) setLeftover(name string, l leftover) {
	if t.acked.leftovers == nil {
		t.acked.leftovers = map[string]leftover{}
	}
	t.acked.leftovers[name] = l
}

// keep makes a leftover of a resource that is gone at a version.
func (t *typeState) keep(name string, gone wire.Version) {
	if t.acked.set == nil || !t.sub.has(name) {
		return
	}
	r, ok := t.acked.set.Get(name)
	if f := t.quarantine[name]; f != nil && ok && r.SameContent(f.resource) {
		r, ok = f.lastGood.resource, f.lastGood.exists()
	}
	if ok {
		t.setLeftover(name, leftover{resource: r, gone: gone})
	}
}

// restore undoes keep for a resource that the group has again.
func (t *typeState) restore(name string) {
	if l, ok := t.acked.leftovers[name]; ok {
		delete(t.acked.leftovers, name)
		t.setStale(name, serving{resource: l.resource, unknown: l.resource == nil})
	}
}

// servingBefore returns what the client has of a resource that it was not sent yet: the
// resource itself where its content did not change.
func (t *typeState) servingBefore(r *snapshot.Resource) *snapshot.Resource {
	if t.acked.set == nil {
		return nil
	}
	held, ok := t.acked.set.Get(r.Name)
	if !ok {
		return nil
	}
	if f := t.quarantine[r.Name]; f != nil && f.resource.SameContent(held) {
		return f.lastGood.resource
	}
	return held
}
