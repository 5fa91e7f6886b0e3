package state

import (
	"bytes"
	"iter"
)

// differences yields the keys whose entries are not the same pointer in two views, in tree order.
func differences(from, to View) iter.Seq[Change] {
	return func(yield func(Change) bool) {
		if from.entries == to.entries {
			return
		}
		nextOld, nextNew := from.cursor(), to.cursor()
		oldKey, old := nextOld()
		newKey, now := nextNew()
		for old != nil || now != nil {
			var c Change
			order := bytes.Compare(oldKey, newKey)
			takeOld, takeNew := now == nil || (old != nil && order <= 0), old == nil || (now != nil && order >= 0)
			if takeOld {
				c.Key, c.Before = old.Key, old
				oldKey, old = nextOld()
			}
			if takeNew {
				c.Key, c.After = now.Key, now
				newKey, now = nextNew()
			}
			if c.Before != c.After && !yield(c) {
				return
			}
		}
	}
}

// cursor returns a function that returns the entries in key order, and then nil.
func (v View) cursor() func() ([]byte, *Entry) {
	if v.entries == nil {
		return func() ([]byte, *Entry) { return nil, nil }
	}
	it := v.entries.Root().Iterator()
	return func() ([]byte, *Entry) {
		key, e, _ := it.Next()
		return key, e
	}
}
