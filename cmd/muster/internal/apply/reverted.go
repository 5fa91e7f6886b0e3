package apply

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/loader"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Reverted is a change of watched files whose rollout did not finish. It is recognized by its content, and not sent again while
// the files have all of its objects as they were. So an edit of one object also retries those that were reverted with it.
type Reverted struct {
	// Outcome says how the rollout ended.
	Outcome string
	// digests has nil for an object that the files lacked.
	digests map[resource.Key][]byte
}

// NewReverted returns the change of some objects to what they are in the files that were synced.
func NewReverted(synced *Source, keys []resource.Key, outcome string) Reverted {
	return Reverted{outcome, synced.digests(keys)}
}

// digests returns those of some objects, and nil for the ones that the files lack.
func (s *Source) digests(keys []resource.Key) map[resource.Key][]byte {
	digests := make(map[resource.Key][]byte, len(keys))
	for _, key := range keys {
		digests[key] = nil
	}
	for _, r := range s.Resources {
		key := resource.KeyOf(r)
		if _, wanted := digests[key]; wanted {
			digests[key] = resource.Digest(r)
		}
	}
	return digests
}

// Unedited returns the changed objects that are as in the files that were synced before.
func (d *Difference) Unedited(synced *Source) (keys []resource.Key) {
	for _, c := range d.Changes() {
		keys = append(keys, plan.Key(c))
	}
	before, now := synced.digests(keys), d.src.digests(keys)
	return slices.DeleteFunc(keys, func(key resource.Key) bool { return !bytes.Equal(before[key], now[key]) })
}

// LeaveOut removes a reverted change from the difference, and returns the objects that it has left out. With none the change is
// over: the files have edited it, or the group has got it in another way. waiting are the other objects that cannot change without it.
//
// Unless mayDelete is set, it returns [ErrNotYet] if an object of the change is missing, because its file may come back.
func (d *Difference) LeaveOut(ctx context.Context, g Group, r Reverted, mayDelete bool) (left, waiting []resource.Key, err error) {
	edited := false
	for key, digest := range d.src.digests(slices.Collect(maps.Keys(r.digests))) {
		if digest == nil && r.digests[key] != nil && !mayDelete {
			return nil, nil, ErrNotYet
		}
		edited = edited || !bytes.Equal(digest, r.digests[key])
	}
	if edited {
		return nil, nil, nil
	}
	leave := func(c *musterv1.Change) bool {
		_, reverted := r.digests[plan.Key(c)]
		if reverted {
			left = append(left, plan.Key(c))
		}
		return reverted
	}
	d.Puts, d.Deletions = slices.DeleteFunc(d.Puts, leave), slices.DeleteFunc(d.Deletions, leave)
	all := d.leaveOutUsers(slices.Clone(left))
	kept, err := d.keepNeeded(ctx, g, all)
	return left, append(all[len(left):], kept...), err
}

// leaveOutUsers drops the puts that refer to a left-out object which the group lacks, also indirectly, and adds them to
// left. The server would refuse the whole transaction for them, with any revocation in it.
func (d *Difference) leaveOutUsers(left []resource.Key) []resource.Key {
	held, missing := plan.ByKey(d.stored), map[resource.Key]bool{}
	for done := 0; done < len(left); {
		for _, key := range left[done:] {
			missing[key] = held[key] == nil
		}
		done = len(left)
		d.Puts = slices.DeleteFunc(d.Puts, func(c *musterv1.Change) bool {
			refs := slices.Concat(resource.References(c.GetPut()), resource.PluginReferences(c.GetPut()), loader.References(c.GetPut()))
			uses := slices.ContainsFunc(refs, func(ref resource.Reference) bool { return missing[ref.To] })
			if uses {
				left = append(left, plan.Key(c))
			}
			return uses
		})
	}
	return left
}

// keepNeeded drops the deletions of what the stored versions of some objects need, also indirectly, and returns them. The
// deletion of a service would take its routes along.
func (d *Difference) keepNeeded(ctx context.Context, g Group, staying []resource.Key) (kept []resource.Key, _ error) {
	held := plan.ByKey(d.stored)
	staying = slices.DeleteFunc(slices.Clone(staying), func(key resource.Key) bool { return held[key] == nil })
	for len(staying) > 0 && len(d.Deletions) > 0 {
		stored, err := g.Fetch(ctx, 0, staying)
		if err != nil {
			return nil, err
		}
		needed := map[resource.Key]bool{}
		for _, key := range staying {
			for _, ref := range append(resource.References(stored[key].GetResource()), resource.CodeReferences(stored[key].GetResource())...) {
				needed[ref.To] = true
			}
		}
		staying = nil
		d.Deletions = slices.DeleteFunc(d.Deletions, func(c *musterv1.Change) bool {
			if needed[plan.Key(c)] {
				staying = append(staying, plan.Key(c))
			}
			return needed[plan.Key(c)]
		})
		kept = append(kept, staying...)
	}
	return kept, nil
}
