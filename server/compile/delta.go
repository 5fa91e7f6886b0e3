package compile

import "slices"

// DeltaFrom returns what differs from an earlier compilation, given the deltas of all steps between them.
func (c *Compiled) DeltaFrom(from *Compiled, steps []Delta) (delta Delta) {
	keys := map[Key]struct{}{}
	for _, step := range steps {
		for i := range step.Upsert {
			keys[step.Upsert[i].Key] = struct{}{}
		}
		for _, key := range step.Remove {
			keys[key] = struct{}{}
		}
	}
	for key := range keys {
		delta.add(key, from.effective(key), c.effective(key))
	}
	delta.sort()
	return delta
}

// add records the change of a resource, if there is one. Nil stands for no resource.
func (d *Delta) add(key Key, before, after *Resource) {
	switch {
	case after == nil && before != nil:
		d.Remove = append(d.Remove, key)
	case after != nil && (before == nil || string(before.Body) != string(after.Body) || before.View != after.View):
		d.Upsert = append(d.Upsert, *after)
	}
}

func (d *Delta) sort() {
	slices.SortFunc(d.Upsert, func(a, b Resource) int { return compareKeys(a.Key, b.Key) })
	slices.SortFunc(d.Remove, compareKeys)
}
