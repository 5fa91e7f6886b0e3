package admin

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/loader"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// This file has the rules of the write path for users' Lua.

// customPlugins are those of a view, except for the written ones. A deleted one is written as nil.
type customPlugins struct {
	view    state.View
	written map[resource.Key]*musterv1.Resource
}

func customPluginsAfter(view state.View, changes []*musterv1.Change) customPlugins {
	all := customPlugins{view, map[resource.Key]*musterv1.Resource{}}
	for _, c := range changes {
		if key := plan.Key(c); key.Kind == musterv1.Kind_KIND_CUSTOM_PLUGIN {
			all.written[key] = c.GetPut()
		}
	}
	return all
}

func (p customPlugins) lookup(key resource.Key) *musterv1.Resource {
	if r, written := p.written[key]; written {
		return r
	}
	e, _ := p.view.Get(key)
	return resourceOf(e)
}

// forLoader returns the plugins as a loader takes them. Code is new if before, which may be nil, lacks it.
func (p customPlugins) forLoader(before loader.Lookup) loader.Group {
	return loader.Group{Lookup: p.lookup, Before: before}
}

// objectsOf finds the objects of a view.
func objectsOf(view state.View) loader.Lookup { return customPlugins{view: view}.lookup }

// baseline returns what a transaction's code is compared with to find out whether it is new. None is in a rollback or a
// revert, because a return to earlier content must always be possible.
func (tx *transaction) baseline(before state.View) loader.Lookup {
	if tx.forward.GetRollback() != nil || tx.forward.GetRevert() != nil {
		return nil
	}
	return objectsOf(before)
}

func resourceOf(e *state.Entry) *musterv1.Resource {
	if e == nil {
		return nil
	}
	return e.Resource
}

// validator returns one that knows the custom plugins of a view after some changes. A program's own PluginSet judges by itself.
func (s *Service) validator(view state.View, changes []*musterv1.Change) resource.Validator {
	v := resource.Validator{Plugins: s.cfg.Plugins, Now: s.cfg.Now()}
	if set, ok := v.Plugins.(interface {
		InGroup(func(resource.Key) *musterv1.Resource) *plugin.Plugins
	}); ok {
		v.Plugins = set.InGroup(customPluginsAfter(view, changes).lookup)
	}
	return v
}

// withDependents returns some custom plugins, followed by those of a view that require them, directly or through others.
func withDependents(view state.View, plugins []resource.Key) []resource.Key {
	all, seen := slices.Clone(plugins), map[resource.Key]bool{}
	for _, key := range plugins {
		seen[key] = true
	}
	for i := 0; i < len(all); i++ {
		for e := range view.Referrers(all[i]) {
			if e.Key.Kind == musterv1.Kind_KIND_CUSTOM_PLUGIN && !seen[e.Key] {
				seen[e.Key], all = true, append(all, e.Key)
			}
		}
	}
	return all
}

// fillModules gives the custom plugins that a draft writes their modules, and adds a put for each other one whose module changes
// with a library. base is what the changes apply to. It replaces elements of the draft's changes, and modifies none.
func (s *Service) fillModules(tx *transaction, d *draft, group string, base state.View) error {
	changes := d.commit.GetChanges()
	plugins := customPluginsAfter(base, changes)
	if len(plugins.written) == 0 {
		return nil
	}
	var edited []resource.Key
	for _, c := range changes {
		key := plan.Key(c)
		if plugins.written[key] == nil {
			continue
		}
		stored, _ := base.Get(key)
		put, before := proto.CloneOf(c.GetPut()), resourceOf(stored)
		if err := s.checkNewCode(group, put, before); err != nil {
			return err
		}
		plugins.written[key], put.GetCustomPlugin().Module = put, before.GetCustomPlugin().GetModule()
		if !loader.Same(put.GetCustomPlugin(), before.GetCustomPlugin()) {
			edited, put.GetCustomPlugin().Module = append(edited, key), nil
		}
	}
	stale := slices.DeleteFunc(withDependents(base, edited), func(key resource.Key) bool { return plugins.lookup(key) == nil })
	modules := make([]*musterv1.LuaModule, len(stale))
	var problems resource.Problems
	if err := s.withLoader(tx, plugins.forLoader(tx.baseline(base)), func(l *loader.Loader) {
		for i, key := range stale {
			load := l.Module
			if i >= len(edited) {
				load = l.Dependent
			}
			var found resource.Problems
			modules[i], found = load(key.ID)
			problems = append(problems, found...)
		}
	}); err != nil {
		return err
	}
	refused, warnings := problems.Warnings()
	if len(refused) > 0 {
		return &invalidError{violationsOf(refused, changes)}
	}
	for i, key := range stale {
		r := plugins.lookup(key)
		if plugins.written[key] == nil {
			if proto.Equal(r.GetCustomPlugin().GetModule(), modules[i]) {
				continue
			}
			r = proto.CloneOf(r)
			changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		}
		r.GetCustomPlugin().Module = modules[i]
	}
	for i, c := range changes {
		if put := plugins.written[plan.Key(c)]; put != nil {
			changes[i] = &musterv1.Change{Action: &musterv1.Change_Put{Put: put}}
		}
	}
	d.commit.Changes, d.warnings = changes, append(d.warnings, asWarnings(warnings, changes)...)
	return nil
}

// checkCode checks new inline functions, changed configurations of custom plugins, and all that depends on a changed or deleted
// custom plugin. A renewed secret is not checked: the old one must stop working.
func (s *Service) checkCode(e *evaluation, base, after state.View, changes []state.Change) (problems resource.Problems, _ error) {
	rollsBack := e.commit.GetRollbackTo() != 0
	var edited []resource.Key
	var others []state.Change
	written := map[resource.Key]bool{}
	users := map[string][]*state.Entry{} // by plugin, so that a worker compiles each once
	for _, c := range changes {
		before, r := resourceOf(c.Before), resourceOf(c.After)
		switch {
		case before == r:
		case c.Key.Kind != musterv1.Kind_KIND_CUSTOM_PLUGIN:
			others = append(others, c)
			for _, ref := range resource.CodeReferences(r) {
				if name := ref.To.ID; !proto.Equal(resource.RequestPlugins(r)[name], resource.RequestPlugins(before)[name]) {
					users[name] = append(users[name], c.After)
				}
			}
		case r == nil && !rollsBack: // the earlier content did without it
			problems = append(problems, remainingUses(after, c.Key)...)
		case r != nil:
			written[c.Key] = true
			if !loader.Same(r.GetCustomPlugin(), before.GetCustomPlugin()) {
				edited = append(edited, c.Key)
			}
		}
	}
	affected := withDependents(after, edited)
	for _, key := range affected {
		users[key.ID] = slices.Collect(after.Referrers(key))
	}
	plugins := customPlugins{view: after}
	err := s.withLoader(e.tx, plugins.forLoader(e.tx.baseline(base)), func(l *loader.Loader) {
		for i, key := range affected {
			if rollsBack && i < len(edited) { // it keeps the stored modules, so fillModules has not warned
				_, found := l.Module(key.ID)
				_, warnings := found.Warnings()
				problems = append(problems, warnings...)
			} else if !written[key] && !rollsBack { // fillModules has seen only one side of a rollout
				if module, _ := l.Module(key.ID); !proto.Equal(module, plugins.lookup(key).GetCustomPlugin().GetModule()) {
					problems = append(problems, resource.Problem{
						Object: key, Path: "source", Code: resource.CodeConflict,
						Message: "would load differently with the changed library", Hint: "wait until the rollout has finished",
					})
				}
			}
		}
		for _, c := range others {
			problems = append(problems, l.Inline(resourceOf(c.After), resourceOf(c.Before))...)
		}
		for _, name := range slices.Sorted(maps.Keys(users)) {
			for _, user := range users[name] {
				problems = append(problems, l.Config(user.Resource, user.Served(), name)...)
			}
		}
	})
	return problems, err
}

// remainingUses reports the objects that still use a deleted custom plugin.
func remainingUses(after state.View, deleted resource.Key) (problems resource.Problems) {
	for e := range after.Referrers(deleted) {
		p := resource.Problem{
			Object: e.Key, Path: resource.FieldPath("plugins", deleted.ID), Code: resource.CodeReferenced,
			Message: named(deleted) + " would be deleted, but is still used", Hint: "remove the plugin from this object too, or keep it",
		}
		if e.Key.Kind == musterv1.Kind_KIND_CUSTOM_PLUGIN {
			p.Path, p.Message, p.Hint = "source", named(deleted)+" would be deleted, but is still required", "change or delete this plugin too"
		}
		problems = append(problems, p)
	}
	return problems
}

// loadText checks the code in the valid objects of an editor's text as lint does, because the caller may be a mere reader.
func (s *Service) loadText(ctx context.Context, g *state.Group, changes []*musterv1.Change) (problems resource.Problems, _ error) {
	if s.quotaOf(g.ID()).GetDenyCode() {
		return nil, nil // the dry run says so
	}
	ctx, cancel := withDeadline(ctx, commitTimeout)
	defer cancel()
	plugins := customPluginsAfter(g.View(), changes)
	load := func(l *loader.Loader) {
		objects := make([]*musterv1.Resource, len(changes))
		for i, c := range changes {
			if objects[i] = c.GetPut(); objects[i].GetCustomPlugin() != nil { // it gets a module
				objects[i] = proto.CloneOf(c.GetPut())
				plugins.written[plan.Key(c)] = objects[i]
			}
		}
		problems = l.Load(objects)
	}
	err := s.loadCode(ctx, &transaction{group: g.ID()}, &unloadedCode{plugins.forLoader(objectsOf(g.View())), load})
	return problems, err
}
