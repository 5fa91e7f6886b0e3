package state

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// stagingRecords yields the group's rollout, and the secrets and staged resources of its stable side.
func (g *Group) stagingRecords() iter.Seq[*musterv1.SnapshotRecord] {
	return func(yield func(*musterv1.SnapshotRecord) bool) {
		if g.staging == nil || !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Rollout{Rollout: g.staging.info}}) ||
			!g.yieldSecrets(g.staging.stable, yield) {
			return
		}
		for _, c := range g.Staged() {
			if c.Before != nil && !yield(g.resourceRecord(c.Key, c.Before)) {
				return
			}
		}
	}
}

// rollout begins the stable side: the group without its staged resources.
func (b *builder) rollout(r *musterv1.Rollout) error {
	switch {
	case b.group == nil || b.from == 0 || b.stable != nil || b.writer < 4:
		return errors.New("is a rollout, out of place")
	case r.GetState() != running && r.GetState() != paused, int(r.GetStep()) >= len(r.GetPlan().GetSteps()), !slices.IsSorted(r.GetCohort()):
		return fmt.Errorf("is rollout %d with an invalid state, step or cohort", r.GetId())
	}
	b.group.staging, b.stable = &staging{info: r, staged: map[resource.Key]bool{}}, new(b.group.view.txn())
	for _, k := range r.GetStaged() {
		b.group.staging.staged[resource.KeyFromProto(k)] = true
		b.stable.remove(resource.KeyFromProto(k))
	}
	return nil
}

// stableRecord adds a secret or a staged resource to the stable side.
func (b *builder) stableRecord(r *musterv1.SnapshotRecord) error {
	stored := r.GetResource().GetStored()
	switch s, key := r.GetSecret(), resource.KeyOf(stored.GetResource()); {
	case s.GetDeleted():
		b.stable.secrets.Insert([]byte(s.GetReference()), tombstone)
	case s != nil:
		b.stable.secrets.Insert([]byte(s.GetReference()), s.GetSecret())
	case b.group.staging.staged[key] && checkKey(key) == "":
		b.stable.set(b.stable.withSecrets(&Entry{
			Key: key, Resource: stored.GetResource(), Revision: stored.GetRevision(), Author: stored.GetAuthor(), Created: stored.GetCreatedRevision(),
		}))
	default:
		return errors.New("follows a rollout, but is not one of its staged resources")
	}
	return nil
}
