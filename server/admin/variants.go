package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// The states of a variant without an object.
const (
	variantAbsent    = "absent"
	variantAmbiguous = "ambiguous"
)

// ListVariants implements PromotionService.
func (p promotionService) ListVariants(ctx context.Context, req *musterv1.ListVariantsRequest) (*musterv1.ListVariantsResponse, error) {
	key := resource.KeyFromProto(req.GetKey())
	if resource.KindName(key.Kind) == "unknown" || key.ID == "" {
		return nil, toStatus(requiredField("key"))
	}
	groups, err := p.comparedGroups(ctx, req.GetGroups())
	if err != nil {
		return nil, toStatus(err)
	}
	name := nameIn(groups, key)
	resp, objects := &musterv1.ListVariantsResponse{}, make([]promote.Objects, len(groups))
	for i, g := range groups {
		if err := ctx.Err(); err != nil {
			return nil, toStatus(err)
		}
		e, status := findVariant(g, key, name)
		v := &musterv1.Variant{Group: g.ID(), State: status}
		if e != nil {
			objects[i] = promote.Objects{key: resource.Redact(e.Resource)}
			v.Key, v.Revision, v.Owner = display.Key(e.Resource), e.Revision, e.Owner()
		}
		if len(req.GetGroups()) > 0 {
			v.Resource = objects[i][key]
		}
		resp.Variants = append(resp.Variants, v)
	}
	for i, letters := range promote.Variants(plugin.EnvironmentOf, objects) {
		resp.Variants[i].Letter = letters[key]
	}
	return resp, nil
}

// comparedGroups returns the named groups, or without names all that the caller sees except templates.
func (p promotionService) comparedGroups(ctx context.Context, named []string) (groups []*state.Group, _ error) {
	if len(named) > maxComparedGroups {
		return nil, &state.InvalidError{Field: "groups", Reason: fmt.Sprintf("has more than %d groups", maxComparedGroups)}
	}
	leader, _, _ := p.s.cfg.Store.Leader()
	st, err := p.s.read(ctx, leader == "")
	if err != nil {
		return nil, err
	}
	if len(named) == 0 {
		return slices.DeleteFunc(slices.Collect(visible(ctx, st)), func(g *state.Group) bool { return !owner.Selects("", g.Meta()) }), nil
	}
	for _, name := range named {
		g, err := visibleGroup(ctx, st, name)
		if err != nil {
			return nil, err
		}
		groups = append(groups, g)
	}
	return groups, nil
}

// nameIn returns the name to look for in groups that lack an id. For a derived id that is the name which the first group gives
// it, with its service's if it is a route; empty if no group has the id.
func nameIn(groups []*state.Group, key resource.Key) string {
	if !display.Derived(key) {
		return key.ID
	}
	for _, g := range groups {
		if e, found := g.View().Get(key); found {
			return cmp.Or(display.Namer(g.View().DisplayName).WithService(e.Resource), display.Name(e.Resource))
		}
	}
	return ""
}

// findVariant returns the object that an id or else a name means in a group, or nil, and its state.
func findVariant(g *state.Group, key resource.Key, name string) (*state.Entry, string) {
	found, deleted := meant(g.View(), key, name), false
	if len(found) == 0 && g.Rollout() != nil {
		found, deleted = meant(g.Stable().View(), key, name), true
	}
	switch len(found) {
	case 0:
		return nil, variantAbsent
	case 1:
		return found[0], promote.States(g.Rollout())(found[0].Key, deleted)
	}
	return nil, variantAmbiguous
}

// meant returns the object with an id, or else those with a display name. It does not use the indexes of names: a call
// for all groups would build each one, and evict those in use.
func meant(view state.View, key resource.Key, name string) (found []*state.Entry) {
	if e, exists := view.Get(key); exists {
		return []*state.Entry{e}
	}
	if name == "" {
		return nil
	}
	names := display.Namer(view.DisplayName)
	for e := range view.All(key.Kind) {
		if names.Selects(name, e.Resource) {
			found = append(found, e)
		}
	}
	return found
}
