package impact

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/guard"
	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// LostGuards returns a warning for each object that loses a guard. It costs O(changes), plus the routes of the
// services and plugin configs whose guards change, and the routes that overlap a deleted guarded one; without
// Find, all routes of the group.
func (d Difference) LostGuards() (warnings resource.Problems) {
	global := sync.OnceValue(func() guard.Set { return globalGuards(d.After) })
	// A guard can move between the changed rules. In an unchanged one it is another owner's ip-restriction.
	rewritten := sync.OnceValue(func() guard.Set {
		all := guard.Set{}
		for _, c := range d.Changes {
			if c.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE {
				all.Add(guardsOf(d.After, c.After))
			}
		}
		return all
	})
	warn := func(key resource.Key, text string, had, has guard.Set) {
		lost := had.Without(has)
		if len(lost) > 0 && key.Kind == musterv1.Kind_KIND_ROUTE {
			lost = had.Without(has, global())
		}
		if len(lost) > 0 {
			warnings = append(warnings, resource.Problem{Object: key, Warning: true, Message: text + " " + strings.Join(lost, ", ")})
		}
	}
	const lost = "is no longer restricted by"
	for _, c := range d.Changes {
		switch kind := c.Key.Kind; {
		case c.Before == nil || isRoute(kind) || servesRoutes(kind):
		case isCustomPlugin(c):
			warnings = append(warnings, d.lostPhases(c)...)
		case kind == musterv1.Kind_KIND_GLOBAL_RULE:
			warn(c.Key, "no longer restricts all routes by", guardsOf(d.Before, c.Before), rewritten())
		case c.After != nil:
			warn(c.Key, lost, guardsOf(d.Before, c.Before), guardsOf(d.After, c.After))
		}
	}
	// A route that replaces another under a new id is compared with that one.
	var deleted overlap.Index
	var added, gone []*state.Entry
	for _, c := range d.routes(d.changesGuards) {
		switch {
		case c.Before != nil && c.After != nil:
			warn(c.Key, lost, guardsOf(d.Before, c.Before), guardsOf(d.After, c.After))
		case c.Key.Kind != musterv1.Kind_KIND_ROUTE:
		case c.After != nil:
			added = append(added, c.After)
		case len(guardsOf(d.Before, c.Before).Plugins()) > 0:
			deleted.Add(c.Before.Resource.GetRoute(), serviceOf(d.Before, c.Before), true)
			gone = append(gone, c.Before)
		}
	}
	for _, route := range added {
		had := guard.Set{}
		for _, e := range d.takenBy(&deleted, route) {
			had.Add(guardsOf(d.Before, e).Plugins())
		}
		if len(had) > 0 {
			warn(route.Key, "takes the requests of a deleted route, but is not restricted by", had, guardsOf(d.After, route))
		}
	}
	return append(warnings, d.exposures(gone)...)
}

// exposures warns of deleted routes whose requests may go to a less restricted route that was there before.
func (d Difference) exposures(deleted []*state.Entry) (warnings resource.Problems) {
	if len(deleted) == 0 {
		return nil
	}
	var staying overlap.Index
	for e := range d.near(deleted) {
		if e.Key.Kind == musterv1.Kind_KIND_ROUTE && get(d.Before, e.Key) != nil {
			staying.Add(e.Resource.GetRoute(), serviceOf(d.After, e), false)
		}
	}
	global := globalGuards(d.After)
	for _, route := range deleted {
		for _, id := range staying.TakenBy(route.Resource.GetRoute(), serviceOf(d.Before, route)) {
			wider, _ := d.After.Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id})
			if lost := guardsOf(d.Before, route).Plugins().Without(guardsOf(d.After, wider), global); len(lost) > 0 {
				warnings = append(warnings, resource.Problem{Object: route.Key, Warning: true, Message: fmt.Sprintf(
					"is deleted, and its requests may go to %s, which is not restricted by %s", titleBeside(d.After, wider, route), strings.Join(lost, ", "))})
				break
			}
		}
	}
	return warnings
}

// Bypasses returns a warning for each new or moved route that may take requests from a more restricted route which
// stays. It costs O(changed routes and those that they overlap); without Find, O(routes of the group).
func (d Difference) Bypasses() (warnings resource.Problems) {
	var moved []*state.Entry
	for _, c := range d.routes(func(c state.Change) bool { return c.Key.Kind == musterv1.Kind_KIND_SERVICE }) {
		if c.After != nil && d.moves(c) {
			moved = append(moved, c.After)
		}
	}
	if len(moved) == 0 {
		return nil
	}
	// The index has the places from before the change. Near knows only the later ones, which differ for the moved routes.
	var guarded overlap.Index
	seen := map[resource.Key]bool{}
	for _, stays := range slices.AppendSeq(slices.Clone(moved), d.Near(moved)) {
		if e, had := d.Before.Get(stays.Key); had && e.Key.Kind == musterv1.Kind_KIND_ROUTE && !seen[e.Key] && len(guardsOf(d.Before, e).Plugins()) > 0 {
			guarded.Add(e.Resource.GetRoute(), serviceOf(d.Before, e), false)
		}
		seen[stays.Key] = true
	}
	global := globalGuards(d.After)
	for _, route := range moved {
		for _, other := range d.takenBy(&guarded, route) {
			if lost := guardsOf(d.Before, other).Plugins().Without(guardsOf(d.After, route), global); len(lost) > 0 {
				warnings = append(warnings, resource.Problem{Object: route.Key, Warning: true, Message: fmt.Sprintf(
					"may take requests from %s, but is not restricted by %s", titleBeside(d.Before, other, route), strings.Join(lost, ", "))})
				break
			}
		}
	}
	return warnings
}

// titleBeside returns the title of a route of a view, for a message about another route.
func titleBeside(view state.View, route, other *state.Entry) string {
	return display.RouteBeside(route.Resource.GetRoute(), serviceOf(view, route), other.Resource.GetRoute())
}

// Migration is a consumer whose credential is replaced by one for another plugin, while routes move to that plugin.
type Migration struct {
	Consumer, From, To string
	// Keys are the changed objects that have the old or the new credential.
	Keys []resource.Key
}

// Migrations returns the migrations among the changes of one transaction. d has the routes' changes, which data planes
// do not all get at the same time, unlike those of credentials.
func (d Difference) Migrations(changes []state.Change) (migrations []Migration) {
	type credentials struct{ lost, gained map[string][]resource.Key } // by plugin
	consumers := map[string]credentials{}
	for _, c := range changes {
		name, had := credentialsOf(c.Before)
		named, has := credentialsOf(c.After)
		name = max(name, named)
		if slices.Equal(had, has) {
			continue
		}
		if consumers[name].lost == nil {
			consumers[name] = credentials{map[string][]resource.Key{}, map[string][]resource.Key{}}
		}
		for _, plugin := range slices.Concat(had, has) {
			if !slices.Contains(has, plugin) {
				consumers[name].lost[plugin] = append(consumers[name].lost[plugin], c.Key)
			} else if !slices.Contains(had, plugin) {
				consumers[name].gained[plugin] = append(consumers[name].gained[plugin], c.Key)
			}
		}
	}
	moves := sync.OnceValue(d.movesBetween)
	for _, name := range slices.Sorted(maps.Keys(consumers)) {
		c := consumers[name]
		for _, from := range slices.Sorted(maps.Keys(c.lost)) {
			for _, to := range slices.Sorted(maps.Keys(c.gained)) {
				inPlace := slices.ContainsFunc(c.lost[from], func(key resource.Key) bool { return slices.Contains(c.gained[to], key) })
				if c.gained[from] == nil && (inPlace || !hasCredential(d.After, name, from)) && moves()(from, to) {
					migrations = append(migrations, Migration{name, from, to, slices.Concat(c.lost[from], c.gained[to])})
				}
			}
		}
	}
	return migrations
}

// movesBetween returns a function that reports whether a route accepts a plugin's credentials only after the change,
// and needed those of another plugin before. An added object may stand in for a deleted one.
func (d Difference) movesBetween() func(from, to string) bool {
	globalRules := slices.DeleteFunc(slices.Clone(d.Changes), func(c state.Change) bool { return c.Key.Kind != musterv1.Kind_KIND_GLOBAL_RULE })
	changes, known := append(d.routes(d.changesGuards), globalRules...), map[[2]string]bool{}
	return func(from, to string) bool {
		if moves, ok := known[[2]string{from, to}]; ok {
			return moves
		}
		var same, deleted, added bool
		for _, c := range changes {
			before := guardsOf(d.Before, c.Before)
			needed, accepts := before.Uses(from) && !before.Uses(to), guardsOf(d.After, c.After).Uses(to)
			same, deleted, added = same || (needed && accepts), deleted || (needed && c.After == nil), added || (accepts && c.Before == nil)
		}
		known[[2]string{from, to}] = same || (deleted && added)
		return same || (deleted && added)
	}
}

func hasCredential(view state.View, consumer, plugin string) bool {
	e, _ := view.Get(resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: consumer})
	return slices.ContainsFunc(append(slices.Collect(view.Credentials(consumer)), e), func(e *state.Entry) bool {
		_, plugins := credentialsOf(e)
		return slices.Contains(plugins, plugin)
	})
}

// credentialsOf returns the consumer that an entry is or belongs to, and the plugins for which it has a credential, sorted.
func credentialsOf(e *state.Entry) (consumer string, plugins []string) {
	r := resourceOf(e)
	names := slices.AppendSeq(slices.Collect(maps.Keys(r.GetConsumer().GetPlugins())), maps.Keys(r.GetCredential().GetPlugins()))
	plugins = slices.DeleteFunc(names, func(name string) bool { return !catalog.PluginNamed(name).Is(catalog.Credential) })
	slices.Sort(plugins)
	return r.GetConsumer().GetUsername() + r.GetCredential().GetConsumer(), plugins
}
