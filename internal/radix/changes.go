package radix

import (
	"bytes"
	"iter"
)

// Changes yields, in ascending order, the keys that only one of two trees has, or whose value was set separately in
// each, even to an equal one. It skips the nodes that the trees share, so between versions of one tree it costs O(changes).
func Changes[T any](from, to *Node[T]) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		changes([]*Node[T]{from}, []*Node[T]{to}, yield)
	}
}

// changes compares two ascending lists of subtrees. It returns false when yield does.
func changes[T any](a, b []*Node[T], yield func([]byte) bool) bool {
	for len(a) > 0 || len(b) > 0 {
		if len(a) == 0 || (len(b) > 0 && bytes.Compare(b[0].key, a[0].key) < 0) {
			a, b = b, a // the comparison is symmetric
		}
		n := a[0]
		// The counterpart of n is the node with its key, or else the subtrees that would be below it.
		var value *T
		var below []*Node[T]
		taken := 0
		if len(b) > 0 && bytes.Equal(n.key, b[0].key) {
			value, below, taken = b[0].value, b[0].children, 1
		} else {
			for taken < len(b) && bytes.HasPrefix(b[taken].key, n.key) {
				taken++
			}
			below = b[:taken]
		}
		if n.value != value && !yield(n.key) {
			return false
		}
		if shared := taken == 1 && n == b[0]; !shared && !changes(n.children, below, yield) {
			return false
		}
		a, b = a[1:], b[taken:]
	}
	return true
}
