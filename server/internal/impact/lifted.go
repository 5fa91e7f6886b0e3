package impact

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/guard"
	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Lifted returns one warning for each object that admits requests which it refused before. Beyond [Difference.LostGuards] and
// [Difference.Bypasses], that is an object whose deny list loses an entry, whose allow list gains one, or whose guard becomes optional.
func (d Difference) Lifted() resource.Problems {
	warnings, warned := slices.Concat(d.LostGuards(), d.Bypasses()), map[resource.Key]bool{}
	for _, w := range warnings {
		warned[w.Object] = true
	}
	rules := sync.OnceValue(func() (rules []guard.Set) {
		for e := range d.After.All(musterv1.Kind_KIND_GLOBAL_RULE) {
			rules = append(rules, guardsOf(d.After, e))
		}
		return rules
	})
	compare := func(key resource.Key, before, after *state.Entry) {
		if warned[key] {
			return
		}
		if names := loosened(guardsOf(d.Before, before).Plugins(), guardsOf(d.After, after), rules()); len(names) > 0 {
			warned[key] = true
			warnings = append(warnings, resource.Problem{Object: key, Warning: true, Message: "admits requests that are now refused by " + strings.Join(names, ", ")})
		}
	}
	for _, c := range d.Changes {
		if kind := c.Key.Kind; kind == musterv1.Kind_KIND_GLOBAL_RULE || (c.After != nil && !isRoute(kind) && !servesRoutes(kind)) {
			compare(c.Key, c.Before, c.After)
		}
	}
	var deleted overlap.Index
	var added []*state.Entry
	for _, c := range d.routes(d.changesGuards) {
		switch {
		case c.Before != nil && c.After != nil:
			compare(c.Key, c.Before, c.After)
		case c.Key.Kind != musterv1.Kind_KIND_ROUTE:
		case c.After != nil:
			added = append(added, c.After)
		default:
			deleted.Add(c.Before.Resource.GetRoute(), serviceOf(d.Before, c.Before), true)
		}
	}
	for _, route := range added {
		for _, replaced := range d.takenBy(&deleted, route) {
			compare(route.Key, replaced, route)
		}
	}
	return warnings
}

// loosened names the plugins in had that refuse fewer requests in has, sorted. A ban may move to one of the global rules.
func loosened(had, has guard.Set, rules []guard.Set) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(had)) {
		list, stays := denyListOf(name), map[string]bool{}
		for _, set := range append([]guard.Set{has}, rules...) {
			entries, _ := list.split(set[name])
			for _, entry := range entries {
				stays[entry] = true
			}
		}
		banned, _ := list.split(had[name])
		liftsBan := slices.ContainsFunc(banned, func(entry string) bool { return !stays[entry] })
		optional := has[name] != nil && len(guard.Set{name: had[name]}.AvoidedBy(has, nil)) > 0
		if liftsBan || optional || allowsMore(had[name], has[name]) {
			names = append(names, name)
		}
	}
	return names
}

// allowsMore reports whether the second configuration of a plugin has an entry in its allow list that the list of the first lacks.
func allowsMore(before, after *structpb.Struct) bool {
	for _, field := range []string{"whitelist", "allowlist"} {
		was, _ := denyList{field: field}.split(before)
		is, _ := denyList{field: field}.split(after)
		slices.Sort(was)
		if len(was) > 0 && slices.ContainsFunc(is, func(entry string) bool { _, found := slices.BinarySearch(was, entry); return !found }) {
			return true
		}
	}
	return false
}
