package radix

import "bytes"

// Iterator returns keys in ascending order.
type Iterator[T any] struct {
	root *Node[T]
	// pending holds the subtrees that are yet to be visited, the next ones last.
	pending [][]*Node[T]
}

// Iterator returns an iterator that is positioned before the first key.
func (n *Node[T]) Iterator() *Iterator[T] {
	return &Iterator[T]{root: n, pending: [][]*Node[T]{{n}}}
}

// SeekPrefix restarts the iterator, and limits it to the keys that begin with prefix.
func (it *Iterator[T]) SeekPrefix(prefix []byte) {
	it.pending = it.pending[:0]
	if n := it.root.below(prefix); n != nil {
		it.push([]*Node[T]{n})
	}
}

// SeekLowerBound restarts the iterator at the first key that is not less than key.
func (it *Iterator[T]) SeekLowerBound(key []byte) {
	it.pending = it.pending[:0]
	n := it.root
	for len(n.key) < len(key) && bytes.HasPrefix(key, n.key) {
		i, found := n.find(key[len(n.key)])
		if !found {
			it.push(n.children[i:])
			return
		}
		it.push(n.children[i+1:])
		n = n.children[i]
	}
	if bytes.Compare(n.key, key) >= 0 {
		it.push([]*Node[T]{n})
	}
}

func (it *Iterator[T]) push(nodes []*Node[T]) {
	if len(nodes) > 0 {
		it.pending = append(it.pending, nodes)
	}
}

// Next returns the next key, if there is one.
func (it *Iterator[T]) Next() (key []byte, value T, found bool) {
	for len(it.pending) > 0 {
		last := len(it.pending) - 1
		nodes := it.pending[last]
		it.pending = it.pending[:last]
		it.push(nodes[1:])
		n := nodes[0]
		it.push(n.children)
		if n.value != nil {
			return n.key, *n.value, true
		}
	}
	return nil, value, false
}
