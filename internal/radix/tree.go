package radix

import (
	"bytes"
	"slices"
)

// Tree is an immutable map from keys to values.
type Tree[T any] struct {
	root *Node[T]
	size int
}

// New returns an empty tree.
func New[T any]() *Tree[T] { return &Tree[T]{root: &Node[T]{}} }

// Len returns the number of keys.
func (t *Tree[T]) Len() int { return t.size }

// Root returns the tree for walks and searches.
func (t *Tree[T]) Root() *Node[T] { return t.root }

// Get returns the value of a key.
func (t *Tree[T]) Get(key []byte) (value T, found bool) { return t.root.Get(key) }

// Insert returns a tree in which key has value, and the value that it had in t.
func (t *Tree[T]) Insert(key []byte, value T) (next *Tree[T], old T, found bool) {
	txn := t.Txn()
	old, found = txn.Insert(key, value)
	return txn.Commit(), old, found
}

// Delete returns a tree without key, and the value that it had in t.
func (t *Tree[T]) Delete(key []byte) (next *Tree[T], old T, found bool) {
	txn := t.Txn()
	old, found = txn.Delete(key)
	return txn.Commit(), old, found
}

// Txn starts a transaction, which does not affect t.
func (t *Tree[T]) Txn() *Txn[T] { return &Txn[T]{base: t, root: t.root, size: t.size} }

// Txn makes a new tree by a series of changes. It is not safe for concurrent use.
type Txn[T any] struct {
	base  *Tree[T]
	root  *Node[T]
	size  int
	owner *owner // nil until the first change after a commit
}

// owner is compared by address, so it must not be empty. It is not the Txn itself, because nodes would then keep old trees alive.
type owner byte

// Root returns the current content. It, and a walk of it, is valid until the next change.
func (t *Txn[T]) Root() *Node[T] { return t.root }

// Get returns the current value of a key.
func (t *Txn[T]) Get(key []byte) (value T, found bool) { return t.root.Get(key) }

// Commit returns the current content as a tree. The transaction can continue, without affecting that tree.
func (t *Txn[T]) Commit() *Tree[T] {
	if t.root != t.base.root {
		t.base, t.owner = &Tree[T]{t.root, t.size}, nil
	}
	return t.base
}

// own returns the node in a slot for modification. It first replaces a shared node with a copy.
func (t *Txn[T]) own(slot **Node[T]) *Node[T] {
	if t.owner == nil {
		t.owner = new(owner)
	}
	if n := *slot; n.owner != t.owner {
		*slot = &Node[T]{n.key, n.value, n.labels, slices.Clone(n.children), t.owner}
	}
	return *slot
}

// Insert sets the value of a key, and returns the one that it had.
func (t *Txn[T]) Insert(key []byte, value T) (old T, found bool) {
	n := t.own(&t.root)
	for len(n.key) < len(key) {
		at := len(n.key)
		i, exists := n.find(key[at])
		if !exists {
			n.labels = n.labels[:i] + string(key[at:at+1]) + n.labels[i:]
			n.children = slices.Insert(n.children, i, &Node[T]{key: key, owner: t.owner})
		} else if child := n.children[i]; !bytes.HasPrefix(key, child.key) {
			for at < len(key) && key[at] == child.key[at] {
				at++
			}
			n.children[i] = &Node[T]{key: key[:at:at], labels: string(child.key[at : at+1]), children: []*Node[T]{child}, owner: t.owner}
		}
		n = t.own(&n.children[i])
	}
	if found = n.value != nil; found {
		old = *n.value
	} else {
		t.size++
	}
	n.value = &value
	return old, found
}

// Delete removes a key, and returns the value that it had.
func (t *Txn[T]) Delete(key []byte) (old T, found bool) {
	if old, found = t.Get(key); found {
		t.remove(t.own(&t.root), key)
		t.size--
	}
	return old, found
}

// remove removes a key that is at or below n, which the transaction owns.
func (t *Txn[T]) remove(n *Node[T], key []byte) {
	if len(n.key) == len(key) {
		n.value = nil
		return
	}
	i, _ := n.find(key[len(n.key)])
	child := t.own(&n.children[i])
	t.remove(child, key)
	switch {
	case child.value != nil:
	case len(child.children) == 0:
		n.labels, n.children = n.labels[:i]+n.labels[i+1:], slices.Delete(n.children, i, i+1)
	case len(child.children) == 1:
		n.children[i] = child.children[0]
	}
}
