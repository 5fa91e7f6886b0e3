package state

import (
	"iter"

	"github.com/musterhq/muster/internal/owner"
)

// ownedMembers begins the keys of the resources that have an owner, in a view's members.
const ownedMembers = "owned\x00"

// Owner returns the value of the label `muster/owner`. It is empty for a nil entry.
func (e *Entry) Owner() string {
	if e == nil {
		return ""
	}
	return owner.Of(e.Resource)
}

// Owned yields the resources that have an owner, ordered by kind name, then id. It visits no others.
func (v View) Owned() iter.Seq[*Entry] { return scan(v.members, []byte(ownedMembers)) }

// HasOwned reports whether a resource has an owner.
func (v View) HasOwned() bool {
	for range v.Owned() {
		return true
	}
	return false
}

// HasOwner reports whether an object of any group has an owner. It costs O(groups + owned objects).
func (s *State) HasOwner(name string) bool {
	for g := range s.Groups() {
		for e := range g.view.Owned() {
			if e.Owner() == name {
				return true
			}
		}
	}
	return false
}
