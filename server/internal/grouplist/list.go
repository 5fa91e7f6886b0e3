package grouplist

import (
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// List is an immutable list of groups as relays see them. The zero value is empty. A method that changes nothing returns its
// receiver, so == tells whether a list has changed.
type List struct {
	byID *radix.Tree[*musterv1.RelayedGroup]
}

// Offer is what a server or relay offers to the relays below it.
type Offer struct {
	// Served are the groups that relays may follow. Pending have taken the id of a deleted group, and are not served yet.
	Served, Pending List
}

// Offering is implemented by the groups of a relayapi.Service that keep their offer up to date themselves. The service then
// uses none of their other methods.
type Offering interface {
	// Offer returns the groups, or why they are not known. It is called often.
	Offer() (Offer, error)
}

func (l List) tree() *radix.Tree[*musterv1.RelayedGroup] {
	if l.byID == nil {
		return radix.New[*musterv1.RelayedGroup]()
	}
	return l.byID
}

// Get returns the group with an id, or nil.
func (l List) Get(id string) *musterv1.RelayedGroup {
	g, _ := l.tree().Get([]byte(id))
	return g
}

// All returns the groups by id.
func (l List) All() (all []*musterv1.RelayedGroup) {
	for _, g := range l.Changes(List{}) {
		all = append(all, g)
	}
	return all
}

// With returns the list with another group for an id. Nil removes it.
func (l List) With(id string, g *musterv1.RelayedGroup) List {
	switch before := l.Get(id); {
	case before == g || proto.Equal(before, g):
	case g == nil:
		l.byID, _, _ = l.tree().Delete([]byte(id))
	default:
		l.byID, _, _ = l.tree().Insert([]byte(id), g)
	}
	return l
}

// WithOnly returns a list of these groups, which shares the unchanged ones with l.
func (l List) WithOnly(groups []*musterv1.RelayedGroup) List {
	listed := make(map[string]bool, len(groups))
	for _, g := range groups {
		l, listed[g.GetId()] = l.With(g.GetId(), g), true
	}
	for _, g := range l.All() {
		if !listed[g.GetId()] {
			l = l.With(g.GetId(), nil)
		}
	}
	return l
}

// Changes yields, by id, the groups that were set since an earlier list, with nil for a removed one.
func (l List) Changes(since List) iter.Seq2[string, *musterv1.RelayedGroup] {
	return func(yield func(string, *musterv1.RelayedGroup) bool) {
		for id := range radix.Changes(since.tree().Root(), l.tree().Root()) {
			if g, _ := l.tree().Get(id); !yield(string(id), g) {
				return
			}
		}
	}
}
