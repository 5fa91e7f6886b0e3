package state

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Edit is what some changes of a revision have in common. Like display names, edits are neither in the log nor in snapshots.
type Edit struct {
	Kind musterv1.Kind
	// Created is set if the objects were new.
	Created bool
	// Urgent is as in [Change.Urgent].
	Urgent bool
	// From and To are the owners before and after; empty for none.
	From, To string
}

// Owner returns the owner that the objects had afterwards, or else before.
func (e Edit) Owner() string { return cmp.Or(e.To, e.From) }

// Edits returns the distinct edits of a kept revision, in key order, without unpacking it. A change of only the value of
// a secret is none. The result is shared; do not modify it.
func (g *Group) Edits(revision uint64) []Edit {
	if r, found := g.history.get(revision); found {
		return r.edits
	}
	return nil
}

func editsOf(whole *musterv1.Revision) (edits []Edit) {
	seen := map[Edit]bool{}
	for _, c := range whole.GetChanges() {
		key, before, after := resource.KeyFromProto(c.GetKey()), c.GetBefore(), c.GetAfter()
		change := Change{Key: key}
		if before != nil && after != nil { // only then does Urgent read the objects
			change.Before, change.After = &Entry{Resource: before}, &Entry{Resource: after}
		}
		e := Edit{Kind: key.Kind, Created: before == nil, Urgent: change.Urgent(), From: owner.Of(before), To: owner.Of(after)}
		if !seen[e] && !proto.Equal(before, after) {
			seen[e], edits = true, append(edits, e)
		}
	}
	return edits
}
