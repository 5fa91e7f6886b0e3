package listing

import (
	"maps"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// Hidden reports whether a list leaves out an object because the request does not ask for its owner. Programs that know
// nothing of owners would try to delete it.
func Hidden(req *musterv1.ListResourcesRequest, e *state.Entry) bool {
	if req.GetAllOwners() {
		return false
	}
	name := e.Owner()
	return name != "" && name != req.GetOwner()
}

// withoutHidden copies only the kinds that have hidden objects.
func (s sorted) withoutHidden(view state.View, req *musterv1.ListResourcesRequest) sorted {
	if req.GetAllOwners() || !view.HasOwned() {
		return s
	}
	hidden, kinds := map[position]bool{}, map[musterv1.Kind]bool{}
	for e := range view.Owned() {
		if Hidden(req, e) {
			hidden[positionOf(req.GetOrder(), e)], kinds[e.Key.Kind] = true, true
		}
	}
	s = maps.Clone(s)
	for kind := range kinds {
		s[kind] = slices.DeleteFunc(slices.Clone(s[kind]), func(p position) bool { return hidden[p] })
	}
	return s
}
