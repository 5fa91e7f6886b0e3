package impact

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/guard"
	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// LostGuards returns a warning for each object that loses a guard. It costs O(changes), plus the routes of the
// services and plugin configs whose guards change.
func (d Difference) LostGuards() (warnings resource.Problems) {
	global := sync.OnceValue(func() guard.Set { return globalGuards(d.After) })
	warn := func(key resource.Key, text string, had, has guard.Set) {
		lost := had.Without(has)
		if len(lost) > 0 && (key.Kind == musterv1.Kind_KIND_ROUTE || key.Kind == musterv1.Kind_KIND_GLOBAL_RULE) {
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
		case kind == musterv1.Kind_KIND_GLOBAL_RULE:
			warn(c.Key, "no longer restricts all routes by", guardsOf(d.Before, c.Before), nil)
		case c.After != nil:
			warn(c.Key, lost, guardsOf(d.Before, c.Before), guardsOf(d.After, c.After))
		}
	}
	// A route that replaces another under a new id is compared with that one.
	var deleted overlap.Index
	var added []*state.Entry
	for _, c := range d.routes(d.changesGuards) {
		switch {
		case c.Before != nil && c.After != nil:
			warn(c.Key, lost, guardsOf(d.Before, c.Before), guardsOf(d.After, c.After))
		case c.Key.Kind != musterv1.Kind_KIND_ROUTE:
		case c.After != nil:
			added = append(added, c.After)
		case len(guardsOf(d.Before, c.Before).Plugins()) > 0:
			deleted.Add(c.Before.Resource.GetRoute(), serviceOf(d.Before, c.Before), true)
		}
	}
	for _, route := range added {
		had := guard.Set{}
		for _, e := range d.takenBy(&deleted, route) {
			maps.Copy(had, guardsOf(d.Before, e).Plugins())
		}
		if len(had) > 0 {
			warn(route.Key, "takes the requests of a deleted route, but is not restricted by", had, guardsOf(d.After, route))
		}
	}
	return warnings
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
		if name = max(name, named); slices.Equal(had, has) {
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
				if c.gained[from] == nil && moves()(from, to) {
					migrations = append(migrations, Migration{name, from, to, slices.Concat(c.lost[from], c.gained[to])})
				}
			}
		}
	}
	return migrations
}

// movesBetween returns a function that reports whether routes accept a plugin's credentials only after the change,
// where they needed those of another plugin before.
func (d Difference) movesBetween() func(from, to string) bool {
	var before, after []guard.Set
	globalRules := slices.DeleteFunc(slices.Clone(d.Changes), func(c state.Change) bool { return c.Key.Kind != musterv1.Kind_KIND_GLOBAL_RULE })
	for _, c := range append(d.routes(d.changesGuards), globalRules...) {
		if d.changesGuards(c) {
			before, after = append(before, guardsOf(d.Before, c.Before)), append(after, guardsOf(d.After, c.After))
		}
	}
	known := map[[2]string]bool{}
	return func(from, to string) bool {
		if _, ok := known[[2]string{from, to}]; !ok {
			known[[2]string{from, to}] = slices.ContainsFunc(before, func(s guard.Set) bool { return s.Uses(from) && !s.Uses(to) }) &&
				slices.ContainsFunc(after, func(s guard.Set) bool { return s.Uses(to) })
		}
		return known[[2]string{from, to}]
	}
}

// credentialsOf returns the consumer that an entry is or belongs to, and the plugins for which it has a credential, sorted.
func credentialsOf(e *state.Entry) (consumer string, plugins []string) {
	r := resourceOf(e)
	names := slices.AppendSeq(slices.Collect(maps.Keys(r.GetConsumer().GetPlugins())), maps.Keys(r.GetCredential().GetPlugins()))
	plugins = slices.DeleteFunc(names, func(name string) bool { return !catalog.PluginNamed(name).Is(catalog.Credential) })
	slices.Sort(plugins)
	return r.GetConsumer().GetUsername() + r.GetCredential().GetConsumer(), plugins
}
