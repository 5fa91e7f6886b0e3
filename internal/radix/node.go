package radix

import (
	"bytes"
	"slices"
)

// Node is the root of a tree or of a transaction, for reading.
type Node[T any] struct {
	// key is the whole path to the node, and so a prefix of all keys below it. The root's is empty.
	key []byte
	// value is nil if key is not in the tree. Except for the root, such a node has at least two children.
	value *T
	// labels holds, in ascending order, the byte that follows key in each child.
	labels   string
	children []*Node[T]
	// owner identifies the transaction that may modify the node and its children slice.
	owner *owner
}

// find returns the position that the child with a label has, or would have.
func (n *Node[T]) find(label byte) (i int, found bool) {
	for i < len(n.labels) && n.labels[i] < label {
		i++
	}
	return i, i < len(n.labels) && n.labels[i] == label
}

// toward returns the only child that can lead to key, or nil. It compares just one byte of key.
func (n *Node[T]) toward(key []byte) *Node[T] {
	if len(n.key) < len(key) {
		if i, found := n.find(key[len(n.key)]); found {
			return n.children[i]
		}
	}
	return nil
}

// below returns the node that holds exactly the keys with a prefix, or nil.
func (n *Node[T]) below(prefix []byte) *Node[T] {
	for n != nil && len(n.key) < len(prefix) {
		n = n.toward(prefix)
	}
	if n == nil || !bytes.HasPrefix(n.key, prefix) {
		return nil
	}
	return n
}

// Get returns the value of a key.
func (n *Node[T]) Get(key []byte) (value T, found bool) {
	if n = n.below(key); n == nil || n.value == nil || len(n.key) != len(key) {
		return value, false
	}
	return *n.value, true
}

// Walk calls visit for each key in ascending order, until it returns true.
func (n *Node[T]) Walk(visit func(key []byte, value T) (stop bool)) { n.walk(visit) }

func (n *Node[T]) walk(visit func([]byte, T) bool) (stopped bool) {
	if n.value != nil && visit(n.key, *n.value) {
		return true
	}
	for _, child := range n.children {
		if child.walk(visit) {
			return true
		}
	}
	return false
}

// WalkBackwards is [Node.Walk] in descending order.
func (n *Node[T]) WalkBackwards(visit func(key []byte, value T) (stop bool)) { n.walkBackwards(visit) }

func (n *Node[T]) walkBackwards(visit func([]byte, T) bool) (stopped bool) {
	for _, child := range slices.Backward(n.children) {
		if child.walkBackwards(visit) {
			return true
		}
	}
	return n.value != nil && visit(n.key, *n.value)
}

// WalkPrefix is [Node.Walk] for the keys that begin with prefix.
func (n *Node[T]) WalkPrefix(prefix []byte, visit func(key []byte, value T) (stop bool)) {
	if n = n.below(prefix); n != nil {
		n.walk(visit)
	}
}

// WalkPath is [Node.Walk] for the keys that path begins with.
func (n *Node[T]) WalkPath(path []byte, visit func(key []byte, value T) (stop bool)) {
	for ; n != nil && bytes.HasPrefix(path, n.key); n = n.toward(path) {
		if n.value != nil && visit(n.key, *n.value) {
			return
		}
	}
}

// LongestPrefix returns the longest key that path begins with.
func (n *Node[T]) LongestPrefix(path []byte) (key []byte, value T, found bool) {
	n.WalkPath(path, func(k []byte, v T) bool { key, value, found = k, v, true; return false })
	return key, value, found
}

// Before returns the last key that is less than a key.
func (n *Node[T]) Before(limit []byte) (key []byte, found bool) {
	if bytes.Compare(n.key, limit) >= 0 {
		return nil, false
	}
	for _, child := range slices.Backward(n.children) {
		if key, found = child.Before(limit); found {
			return key, true
		}
	}
	return n.key, n.value != nil
}

// Minimum returns the first key.
func (n *Node[T]) Minimum() (key []byte, value T, found bool) {
	n.walk(func(k []byte, v T) bool { key, value, found = k, v, true; return true })
	return key, value, found
}

// Maximum returns the last key.
func (n *Node[T]) Maximum() (key []byte, value T, found bool) {
	n.walkBackwards(func(k []byte, v T) bool { key, value, found = k, v, true; return true })
	return key, value, found
}
