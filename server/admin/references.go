package admin

import (
	"iter"
	"slices"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/listing"
)

// A commit's references are ids, so that programs read back what they wrote. The CLI and the console's editor resolve names first.

// lookupIn returns the lookup of a group's current objects.
func (s *Service) lookupIn(g *state.Group) display.Lookup {
	return func(keys []resource.Key) (found []*musterv1.Resource, _ error) {
		names := map[musterv1.Kind][]string{}
		for _, key := range keys {
			if e, exists := g.View().Get(key); exists {
				found = append(found, e.Resource)
			} else {
				names[key.Kind] = append(names[key.Kind], key.ID)
			}
		}
		for kind, names := range names {
			for e := range s.selected(g, g.View(), g.Revision(), kind, &musterv1.ListResourcesRequest{Names: names}, "") {
				found = append(found, e.Resource)
			}
		}
		return found, nil
	}
}

// suggestIDs puts the id to write into the hint of each refused reference that is the name of an object, in the view or in the changes.
func suggestIDs(violations []violation, v state.View, byName finder, changes []*musterv1.Change) {
	missing := map[int]resource.Key{} // by violation
	var terms []string
	var written map[resource.Key]*musterv1.Resource // nil for a deletion
	for i, refused := range violations {
		key, path := plan.Locate(refused.field, changes)
		if key == (resource.Key{}) {
			continue
		}
		if written == nil {
			written = map[resource.Key]*musterv1.Resource{}
			for _, c := range changes {
				written[plan.Key(c)] = c.GetPut()
			}
		}
		for _, ref := range append(resource.References(written[key]), resource.PluginReferences(written[key])...) {
			if _, stored := v.Get(ref.To); ref.Path != path || stored || written[ref.To] != nil {
				continue
			}
			missing[i], terms = ref.To, append(terms, listing.NameTerm(ref.To.ID))
		}
	}
	if len(missing) == 0 {
		return
	}
	index := idsByName(byName(terms), written)
	for i, key := range missing {
		if ids := index[key]; len(ids) > 0 {
			violations[i].hint = display.WriteID(ids)
		}
	}
}

// idsByName indexes the written objects and some stored ones by kind and name, also those whose display name is their id.
func idsByName(stored iter.Seq[*state.Entry], written map[resource.Key]*musterv1.Resource) map[resource.Key][]string {
	index := map[resource.Key][]string{}
	add := func(key resource.Key, r *musterv1.Resource) {
		for _, name := range slices.Compact(append(display.Names(r), display.Given(r))) {
			index[resource.Key{Kind: key.Kind, ID: name}] = append(index[resource.Key{Kind: key.Kind, ID: name}], key.ID)
		}
	}
	for e := range stored {
		if _, changed := written[e.Key]; !changed {
			add(e.Key, e.Resource)
		}
	}
	for key, r := range written {
		if r != nil {
			add(key, r)
		}
	}
	return index
}
