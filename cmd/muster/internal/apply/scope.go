package apply

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Scope is the part of a group that a command compares with files. Other objects belong to
// other teams: the command neither changes nor deletes them.
type Scope struct {
	Labels map[string]string
	Kinds  []musterv1.Kind // none: all
	// Owner is empty for any. The objects of the files must have been decoded for it.
	Owner string
	// TakeOver allows replacing objects that exist without the labels or without an owner.
	TakeOver bool

	// synced are the objects of the last sync of a watch.
	synced map[resource.Key]bool
}

// Limits reports whether the scope is less than the group.
func (s *Scope) Limits() bool { return len(s.Labels)+len(s.Kinds)+len(s.Owner) > 0 }

// Restrict limits src to the scope and labels its objects. With deletions, it also keeps a comparison from
// deleting objects outside the scope.
func (s *Scope) Restrict(ctx context.Context, g Group, src *Source, deletions bool) error {
	if !s.Limits() {
		return nil
	}
	hasKind := s.kindFilter(src)
	all := len(src.Resources)
	src.Resources = slices.DeleteFunc(src.Resources, func(r *musterv1.Resource) bool { return !hasKind(r) })
	if n := all - len(src.Resources); n > 0 {
		src.Warnings = append(src.Warnings, resource.Problem{
			Code: resource.CodeConflict, Warning: true, Message: fmt.Sprintf("--kind ignores %s of the files", count(n, "resource")),
		})
	}
	of := src.Resources
	if deletions {
		of = nil
	}
	stored, revision, err := g.Versions(ctx, of...)
	if err != nil {
		return err
	}
	src.seen, src.revision = plan.ByKey(stored), revision // somebody else's newer object would look like one to delete
	if err := s.claim(ctx, g, src, src.seen); err != nil {
		return err
	}
	if !deletions {
		return nil
	}
	src.foreign = map[resource.Key]bool{}
	for _, sr := range stored {
		r, key := sr.GetResource(), resource.KeyOf(sr.GetResource())
		// --kind may ignore the new version of an object although it covers the stored one.
		if _, declared := src.places[key]; declared || !s.Owns(r) || !hasKind(r) {
			src.foreign[key] = true
		}
	}
	for _, r := range src.Resources {
		delete(src.foreign, resource.KeyOf(r))
	}
	s.adoptChildren(src, stored, hasKind)
	gone := map[resource.Key]bool{}
	for _, del := range src.deletions(stored) {
		gone[plan.Key(del)] = true
	}
	for _, sr := range stored {
		r, key := sr.GetResource(), resource.KeyOf(sr.GetResource())
		if !src.foreign[key] {
			continue
		}
		for _, ref := range resource.References(r) {
			if gone[ref.To] {
				return fmt.Errorf("%s is not in the files, but %s needs it, which --selector, --kind or --owner excludes", display.Stored(stored).Of(ref.To), display.TitleOf(r))
			}
		}
		if _, declared := src.places[key]; !declared && s.Owns(r) && slices.Contains(s.Kinds, parentKind(r)) {
			src.Warnings = append(src.Warnings, resource.Problem{
				Object: key, Code: resource.CodeConflict, Warning: true,
				Message: "is not in the files, and stays", Hint: "add " + resource.KindPlural(key.Kind) + " to --kind to delete it",
			})
		}
	}
	return nil
}

// adoptChildren takes the stored children into the scope that a file had nested in a parent of the scope, and that no label gives
// to others. Those that were written separately, as by a portal, stay.
func (s *Scope) adoptChildren(src *Source, stored []*musterv1.StoredResource, hasKind func(*musterv1.Resource) bool) {
	for _, sr := range stored {
		r, key := sr.GetResource(), resource.KeyOf(sr.GetResource())
		parent, isChild := plan.ParentOf(r)
		_, declared := src.places[key]
		if !isChild || declared || !src.foreign[key] || src.foreign[parent] || !hasKind(r) || s.belongsToOthers(r) {
			continue
		}
		switch plan.NestingOf(sr.GetForm()) {
		case plan.Nested:
			delete(src.foreign, key)
		case plan.Unrecorded:
			src.undecided = append(src.undecided, key)
			src.Warnings = append(src.Warnings, resource.Problem{
				Object: key, Code: resource.CodeConflict, Warning: true, Message: "is not in the files and still works; nothing records whether it came from them",
				Hint: "delete it, or give it another value for a label of --selector",
			})
		case plan.Separate:
		}
	}
}

// belongsToOthers reports whether an object has another owner than the scope, or another value for one of its labels.
func (s *Scope) belongsToOthers(r *musterv1.Resource) bool {
	if name := owner.Of(r); name != "" && name != s.Owner {
		return true
	}
	return s.hasOtherLabel(r)
}

func (s *Scope) hasOtherLabel(r *musterv1.Resource) bool {
	for name, want := range s.Labels {
		if value, has := owner.Labels(r)[name]; has && value != want {
			return true
		}
	}
	return false
}

// claim gives the objects of the files the labels of the scope. A stored object without the labels has
// another owner, unless it equals the object in the files: then a plain apply of these files wrote it.
func (s *Scope) claim(ctx context.Context, g Group, src *Source, held map[resource.Key]*musterv1.StoredResource) error {
	var digests map[resource.Key]*musterv1.StoredResource
	for _, r := range src.Resources {
		if key := resource.KeyOf(r); held[key] != nil && !s.mayReplace(held[key].GetResource()) {
			if s.Owner != "" && owner.Of(held[key].GetResource()) != s.Owner {
				return fmt.Errorf("%s exists without an owner; use a different id or name, or --take-over", display.TitleOf(r))
			}
			if digests == nil {
				stored, err := src.digestsOf(ctx, g, src.Resources, false)
				if err != nil {
					return err
				}
				digests = plan.ByKey(stored)
			}
			if !plan.Holds(digests[key], r) {
				return fmt.Errorf("%s exists without the labels of --selector, so it belongs to other files; use a different id or name, or --take-over", display.TitleOf(r))
			}
		}
		if err := s.label(r); err != nil {
			return err
		}
	}
	return nil
}

// mayReplace reports whether a stored object may be replaced whatever its content. A watch takes back
// its objects that lost their labels, as in a plain apply, but not objects that another owner has labelled.
func (s *Scope) mayReplace(stored *musterv1.Resource) bool {
	if s.TakeOver || s.Owns(stored) {
		return true
	}
	return !s.hasOtherLabel(stored) && s.synced[resource.KeyOf(stored)]
}

// Remember records the objects that a sync has written or confirmed.
func (s *Scope) Remember(resources []*musterv1.Resource) {
	s.synced = make(map[resource.Key]bool, len(resources))
	for _, r := range resources {
		s.synced[resource.KeyOf(r)] = true
	}
}

// kindFilter returns whether an object is of the scope's kinds. If the files nest routes in services or
// credentials in consumers, these count as their parents' kind too, like in adc. Files that nest none
// leave them to whoever syncs their own kind.
func (s *Scope) kindFilter(src *Source) func(*musterv1.Resource) bool {
	nested := map[musterv1.Kind]bool{}
	if slices.Contains(s.Kinds, musterv1.Kind_KIND_SERVICE) || slices.Contains(s.Kinds, musterv1.Kind_KIND_CONSUMER) {
		nested = src.nestedKinds()
	}
	return func(r *musterv1.Resource) bool {
		kind := resource.KeyOf(r).Kind
		return len(s.Kinds) == 0 || slices.Contains(s.Kinds, kind) || (nested[kind] && slices.Contains(s.Kinds, parentKind(r)))
	}
}

// parentKind returns the kind of the object in which a file can nest r, if there is one.
func parentKind(r *musterv1.Resource) musterv1.Kind {
	parent, _ := plan.ParentOf(r)
	return parent.Kind
}

// nestedKinds returns the kinds of which a service or consumer of the files has a list, even an empty one.
func (s *Source) nestedKinds() map[musterv1.Kind]bool {
	nested := map[musterv1.Kind]bool{}
	for name, text := range s.texts {
		documents, _ := resource.Decoder{}.Documents(name, text) // its problems are known already
		for _, section := range membersOf(documents) {
			if section.Name != "services" && section.Name != "consumers" {
				continue
			}
			parents, _ := section.Value.Data.([]*resource.Value)
			for _, field := range membersOf(parents) {
				if kind, err := resource.ParseKind(field.Name); err == nil {
					nested[kind] = true
				}
			}
		}
	}
	return nested
}

// membersOf returns the members of the values that are objects.
func membersOf(values []*resource.Value) []resource.Member {
	var all []resource.Member
	for _, v := range values {
		members, _ := v.Data.([]resource.Member)
		all = append(all, members...)
	}
	return all
}

// Owns reports whether an object has the owner and the labels of the scope.
func (s *Scope) Owns(r *musterv1.Resource) bool {
	if s.Owner != "" && owner.Of(r) != s.Owner {
		return false
	}
	for name, want := range s.Labels {
		if value, has := owner.Labels(r)[name]; !has || value != want {
			return false
		}
	}
	return true
}

// label gives an object the labels of the scope.
func (s *Scope) label(r *musterv1.Resource) error {
	for name, want := range s.Labels {
		if value, has := owner.Labels(r)[name]; has && value != want {
			return fmt.Errorf("%s has the label %s=%s, but --selector requires %s", display.TitleOf(r), name, value, want)
		}
		if s.Owner == "" && (r.GetSettings() != nil || r.GetPluginMetadata() != nil) {
			return fmt.Errorf("%s applies to the whole group: sync it without --selector, or with --owner", display.TitleOf(r))
		}
		owner.SetLabel(r, name, want)
	}
	return nil
}
