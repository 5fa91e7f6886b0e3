package notify

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

const (
	// maxAge is how long an event may wait for its delivery.
	maxAge = time.Hour
	// gatherTime is how long refusals are collected for one event, so that it counts the data planes of all servers.
	gatherTime = 3 * time.Second
	// A group gets refusalBurst events about refusals at once, and then one in each refusalInterval.
	refusalBurst, refusalInterval = 5, time.Minute
	// maxRefusals bounds the current refusals that are looked at, and those that are collected. The cursor has room for
	// both, so a refusal that lasts is never taken for a new one.
	maxRefusals = 64
)

// outbox is the queue of one group's events.
type outbox struct {
	queue []*event
	// seen is the cursor after the last event that was queued, and done the one after the last that left the queue.
	seen, done *musterv1.NotificationCursor

	gathered      map[uint64]*musterv1.RefusalCount // new refusals, by key
	gatheredSince time.Time
	refilled      time.Time // when the whole burst is available again

	failuresDue    time.Time            // the earliest time of the next event about certificates
	retrying       map[uint64]time.Time // since when each unreported name has had one failed attempt
	failureNoticed bool                 // the last look found a failure that is not reported yet
}

func newOutbox(stored *musterv1.NotificationCursor) *outbox {
	seen := &musterv1.NotificationCursor{}
	proto.Merge(seen, stored)
	return &outbox{seen: seen, done: stored, gathered: map[uint64]*musterv1.RefusalCount{}}
}

func (o *outbox) add(e *event) {
	e.cursor = proto.CloneOf(o.seen)
	o.queue = append(o.queue, e)
}

// addOnce adds an event of a rollout that the cursor's revision does not cover, unless it was the last.
func (o *outbox) addOnce(e *event) {
	if o.seen.GetLastEvent() != e.ID {
		o.seen.LastEvent = e.ID
		o.add(e)
	}
}

// readHistory queues the events of the revisions that it has not seen.
func (o *outbox) readHistory(g *state.Group) {
	var unseen []*musterv1.Revision
	for rev := range g.Revisions() {
		if rev.GetRevision() <= o.seen.GetRevision() {
			break
		}
		unseen = append(unseen, rev)
	}
	for _, rev := range slices.Backward(unseen) {
		if old := rev.GetRollout().GetReplaced(); old != nil {
			o.addOnce(rolloutEvent(g, rev.GetEpoch(), replaced, old, old.GetReason(), rev.GetCommittedAt().AsTime()))
		}
		o.seen.Revision = rev.GetRevision()
		if e := eventOf(g, rev); e != nil {
			o.add(e)
		}
	}
}

// readProgress queues one event for each step that waits for approval, and one more if its cohort then looks worse.
func (o *outbox) readProgress(g *state.Group, p *musterv1.RolloutProgress, now time.Time) {
	r := g.Rollout()
	waits := r != nil && p.GetWaitsForApproval() && p.GetId() == r.GetId() && p.GetStep() == r.GetStep() && !r.GetApproved()
	if waits && o.seen.GetLastEvent() != worseID(g) {
		o.addOnce(waitingEvent(g, p, now))
	}
}

// readRefusals collects those of the current refusals that are new, and queues them as one event when that is due.
// It reorders current.
func (o *outbox) readRefusals(g *state.Group, current []*musterv1.RefusalCount, now time.Time) {
	slices.SortFunc(current, newestFirst)
	var lasting []uint64
	for _, c := range current[:min(len(current), maxRefusals)] {
		key := keyOf(c)
		switch earlier := o.gathered[key]; {
		case slices.Contains(o.seen.GetRefusals(), key):
			lasting = append(lasting, key)
		case len(o.gathered) == 0:
			o.gathered[key], o.gatheredSince = c, now
		case earlier == nil && len(o.gathered) < maxRefusals, earlier != nil && c.GetDataPlanes() > earlier.GetDataPlanes():
			o.gathered[key] = c
		}
	}
	if len(o.gathered) == 0 || now.Sub(o.gatheredSince) < gatherTime || o.refilled.Sub(now) > (refusalBurst-1)*refusalInterval {
		return
	}
	if o.refilled.Before(now) {
		o.refilled = now
	}
	o.refilled = o.refilled.Add(refusalInterval)
	over := slices.DeleteFunc(o.seen.GetRefusals(), func(key uint64) bool { return slices.Contains(lasting, key) })
	keys := slices.Concat(slices.Sorted(maps.Keys(o.gathered)), lasting, over)
	o.seen.Refusals = keys[:min(len(keys), 2*maxRefusals)]
	o.add(refusalEvent(g, slices.SortedFunc(maps.Values(o.gathered), newestFirst), now))
	clear(o.gathered)
}

// keyOf identifies a refusal by its content, whoever refuses it and in whatever words.
func keyOf(c *musterv1.RefusalCount) uint64 {
	sum := sha256.Sum256(fmt.Appendln(nil, c.GetRefusal().GetRevision(), objectOf(c.GetRefusal())))
	return binary.BigEndian.Uint64(sum[:])
}

func newestFirst(a, b *musterv1.RefusalCount) int {
	return cmp.Or(cmp.Compare(b.GetRefusal().GetRevision(), a.GetRefusal().GetRevision()), cmp.Compare(objectOf(a.GetRefusal()), objectOf(b.GetRefusal())))
}

// remove takes an event and all earlier ones out of the queue. It returns their number, 0 if the event was gone.
func (o *outbox) remove(e *event) int {
	n := slices.Index(o.queue, e) + 1
	if n > 0 {
		o.done, o.queue = e.cursor, slices.Delete(o.queue, 0, n)
	}
	return n
}

// trim drops the events that are too old, and the oldest above a limit. It returns their number.
func (o *outbox) trim(limit int, now time.Time) (dropped int) {
	for len(o.queue) > limit || (len(o.queue) > 0 && now.Sub(o.queue[0].Timestamp) > maxAge) {
		o.remove(o.queue[0])
		dropped++
	}
	return dropped
}
