package cli

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/overlap"
	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// tiesOf warns of the ties that some objects have in a group, whether or not they are new.
func tiesOf(written []*musterv1.Resource, group promote.Objects) (resource.Problems, error) {
	keys := map[resource.Key]bool{}
	for _, r := range written {
		keys[resource.KeyOf(r)] = true
	}
	tied := compile.TiedRoutes(group, keys)
	if len(tied) == 0 {
		return nil, nil
	}
	return compiledTies(written, withRoutes(group, tied))
}

// withRoutes returns a group with only some of its routes, and without the services and upstreams that nothing else uses.
func withRoutes(group promote.Objects, routes map[resource.Key]bool) (objects []*musterv1.Resource) {
	added := map[resource.Key]bool{}
	var add func(key resource.Key)
	add = func(key resource.Key) {
		if r := group[key]; r != nil && !added[key] {
			added[key], objects = true, append(objects, r)
			for _, ref := range slices.Concat(resource.References(r), resource.PluginReferences(r)) {
				add(ref.To)
			}
		}
	}
	for key, r := range group {
		if routes[key] || (r.GetRoute() == nil && r.GetService() == nil && r.GetUpstream() == nil) {
			add(key)
		}
	}
	return objects
}

// compiledTies is tiesOf by a compilation of all objects.
func compiledTies(written, objects []*musterv1.Resource) (resource.Problems, error) {
	view, _, err := viewOf(each(objects, proto.CloneOf))
	if err != nil {
		return nil, err
	}
	var changes []state.Change
	for _, r := range written {
		if e, found := view.Get(resource.KeyOf(r)); found {
			changes = append(changes, state.Change{Key: e.Key, After: e})
		}
	}
	compiled, _, _ := compile.Full(view)
	compiled, _, _ = compiled.Next(view, changes)
	return overlap.Ties(compiled.Warnings()), nil
}
