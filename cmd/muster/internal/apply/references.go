package apply

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// This file is about what the files refer to, and may lack.

func (s *Source) declares(key resource.Key) bool {
	_, declared := s.places[key]
	return declared
}

// resolveNames lets references name an object of the files, or of the group if there is a lookup.
func (s *Source) resolveNames(lookup display.Lookup) resource.Problems {
	problems := display.Resolve(s.Resources, lookup)
	for i, p := range problems {
		problems[i] = at(p, s.places[p.Object], p.Object)
	}
	return problems
}

// Needs returns a warning for each object and each masked secret that the files expect the group to have.
func (s *Source) Needs() (warnings resource.Problems) {
	for _, r := range s.Resources {
		key := resource.KeyOf(r)
		warn := func(path, message, hint string) {
			warnings = append(warnings, at(resource.Problem{Path: path, Code: resource.CodeReference, Message: message, Hint: hint, Warning: true}, s.places[key], key))
		}
		for _, ref := range resource.References(r) {
			if !s.declares(ref.To) {
				warn(ref.Path, ref.To.String()+" is not in the files, so apply fails unless the group has it", "correct the id, or lint all files together")
			}
		}
		if resource.HasMask(r) {
			_, _, missing := resource.Unmask(r, nil)
			for _, path := range missing {
				warn(path, "*** stands for a stored secret, so apply fails unless the group has it", "write the value, or a reference to a secret")
			}
		}
	}
	return warnings
}

// withLeftOut adds to the results of a trial the ties and the inline functions of the objects that it left out. They are compiled
// with stand-ins for what the files lack, so ties are never bypasses unless only an upstream is missing.
func (s *Source) withLeftOut(problems, warnings resource.Problems) (_, _ resource.Problems, err error) {
	objects, guessed := map[resource.Key]*musterv1.Resource{}, map[resource.Key]bool{}
	for _, r := range s.Resources {
		if r.GetConsumer() == nil && r.GetCredential() == nil {
			objects[resource.KeyOf(r)] = proto.CloneOf(r)
		}
		for _, ref := range resource.References(r) {
			if other := standIn(ref.To); other != nil && !s.declares(ref.To) {
				objects[ref.To] = other
				guessed[resource.KeyOf(r)] = guessed[resource.KeyOf(r)] || other.GetUpstream() == nil
			}
		}
	}
	keepWhole(objects)
	var all []*musterv1.Resource
	for _, r := range objects {
		all = append(all, r)
	}
	refused, found, err := s.compileWithStored(all)
	inCode := func(p resource.Problem) bool {
		r := objects[p.Object]
		return r.GetCustomPlugin() == nil && slices.ContainsFunc(resource.Sources(r), func(code resource.Source) bool { return code.Path == p.Path })
	}
	known := map[resource.Problem]bool{}
	for _, p := range slices.Concat(problems, warnings) {
		known[p] = true
	}
	for _, p := range refused {
		if inCode(p) && !known[p] {
			problems = append(problems, p)
		}
	}
	for _, p := range found {
		if guessed[p.Object] && overlap.IsTie(p) {
			p = overlap.Tolerated(p)
		}
		if (overlap.IsTie(p) || inCode(p) || IsUnchecked(p)) && !known[p] {
			warnings = append(warnings, p)
		}
	}
	return problems, warnings, err
}

// standIn returns an object without effects for a key, nil for a kind that has none. The routes of a service tie only with
// each other.
func standIn(key resource.Key) *musterv1.Resource {
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		return &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
			Id: key.ID, PathPrefix: "/" + resource.GeneratedID(key.ID), StripPathPrefix: proto.Bool(false), Upstream: &musterv1.Upstream{},
		}}}
	case musterv1.Kind_KIND_UPSTREAM:
		return &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: key.ID}}}
	case musterv1.Kind_KIND_PLUGIN_CONFIG:
		return &musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: &musterv1.PluginConfig{Id: key.ID}}}
	default:
		return nil
	}
}
