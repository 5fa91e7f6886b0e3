// Package radix is a persistent radix tree: an ordered map with byte keys, whose versions share their unchanged nodes.
//
// A [Tree] never changes, so any number of goroutines can read it and start transactions on it. A [Txn] belongs to one goroutine. It
// copies a node the first time it changes it, and marks the copy as its own, so that later changes need no copy.
//
// The tree keeps the keys that it is given and returns them to readers. Neither may modify them.
//
// The API is a subset of that of github.com/hashicorp/go-immutable-radix, against which it is tested. That library allocates a channel for
// each node and an LRU cache for each transaction, which dominates the cost of small transactions.
package radix
