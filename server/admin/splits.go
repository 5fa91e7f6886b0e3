package admin

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// checkSplits reports each place where a traffic-split names an upstream that the changes take from the group or from a
// service. The compiler sees only the splits of enabled routes, and the state machine none, because stored logs must
// replay with the same result. A reference that already led nowhere is not a fault of these changes.
func checkSplits(after state.View, diff []state.Change) resource.Problems {
	var problems resource.Problems
	reported := map[[2]string]bool{} // routes can share a plugin config
	check := func(e *state.Entry, removed map[string]bool) {
		// What is served has the ids that secrets stand for, but lacks a split that needs a deleted secret.
		for _, ref := range append(resource.PluginReferences(e.Resource), resource.PluginReferences(e.Served())...) {
			place := [2]string{e.Key.String(), ref.Path}
			if _, shared := after.Get(ref.To); !shared && !reported[place] && removed[ref.To.ID] {
				reported[place] = true
				problems = append(problems, resource.Problem{
					Object: e.Key, Path: ref.Path, Code: resource.CodeReferenced,
					Message: fmt.Sprintf("upstream %q would be deleted, but is still referenced", ref.To.ID), Hint: "change or delete this object too",
				})
			}
		}
	}
	for _, c := range diff {
		switch {
		case c.Before == nil:
		case c.Key.Kind == musterv1.Kind_KIND_UPSTREAM && c.After == nil:
			for e := range after.Referrers(c.Key) {
				if !serviceProvides(after, e, c.Key.ID) {
					check(e, map[string]bool{c.Key.ID: true})
				}
			}
		case c.Key.Kind == musterv1.Kind_KIND_SERVICE && c.After != nil:
			removed := splitTargets(c.Before)
			for id := range splitTargets(c.After) {
				delete(removed, id)
			}
			if len(removed) > 0 {
				for _, e := range pluginOwners(after, c.After) {
					check(e, removed)
				}
			}
		}
	}
	return problems
}

// splitsToStaged reports each split of the stable side's changes that names an upstream which only the candidate has. An abort
// would delete that upstream.
func splitsToStaged(stable, candidate state.View, diff []state.Change) (problems resource.Problems) {
	finds := func(v state.View, e *state.Entry, upstream resource.Key) bool {
		_, shared := v.Get(upstream)
		return shared || serviceProvides(v, e, upstream.ID)
	}
	for _, c := range diff {
		if c.After == nil || (c.Before != nil && c.Before.Resource == c.After.Resource) { // or only a secret has changed
			continue
		}
		for _, ref := range resource.PluginReferences(c.After.Served()) {
			if !finds(stable, c.After, ref.To) && finds(candidate, c.After, ref.To) {
				problems = append(problems, resource.Problem{
					Object: c.Key, Path: ref.Path, Code: resource.CodeReference,
					Message: "its upstream does not exist yet", Hint: "wait until the rollout has finished",
				})
			}
		}
	}
	return problems
}

// splitTargets returns the ids of a service's upstreams, which a split can name.
func splitTargets(service *state.Entry) map[string]bool {
	ids := map[string]bool{}
	for _, u := range service.Resource.GetService().GetUpstreams() {
		ids[cmp.Or(u.GetId(), u.GetName())] = true
	}
	return ids
}

// serviceProvides reports whether e's split finds an upstream with an id in a service, wherever the split applies.
func serviceProvides(v state.View, e *state.Entry, id string) bool {
	switch e.Key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		return splitTargets(e)[id]
	case musterv1.Kind_KIND_PLUGIN_CONFIG:
		routes := slices.Collect(v.Referrers(e.Key))
		return len(routes) > 0 && !slices.ContainsFunc(routes, func(r *state.Entry) bool { return !serviceProvides(v, r, id) })
	default:
		service, found := v.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: e.Resource.GetRoute().GetServiceId()})
		return found && serviceProvides(v, service, id)
	}
}

// pluginOwners returns a service, its routes and their plugin configs.
func pluginOwners(v state.View, service *state.Entry) []*state.Entry {
	owners := []*state.Entry{service}
	for route := range v.RoutesOf(service.Key.ID) {
		owners = append(owners, route)
		if config, found := v.Get(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.Resource.GetRoute().GetPluginConfigId()}); found {
			owners = append(owners, config)
		}
	}
	return owners
}
