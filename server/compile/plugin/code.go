package plugin

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// This file has what the compiler knows of users' code. It never parses or runs any: the leader has stored what a custom plugin
// declares, and the tokens of an inline function show the rest.

// InGroup returns the set with the custom plugins of a group. lookup returns the group's objects, and nil for other keys.
func (s *Plugins) InGroup(lookup func(resource.Key) *musterv1.Resource) *Plugins {
	with := *s
	with.lookup, with.scanned = lookup, &sync.Map{}
	return &with
}

// scanOnce returns what scan finds in a message with source code. A set from InGroup reads each message once, although many
// routes ask for it.
func scanOnce[T any](s *Plugins, message any, scan func() T) T {
	if s.scanned == nil {
		return scan()
	}
	known, found := s.scanned.Load(message)
	if !found {
		known, _ = s.scanned.LoadOrStore(message, scan())
	}
	return known.(T)
}

// object returns an object of the set's group, or nil.
func (s *Plugins) object(key resource.Key) *musterv1.Resource {
	if s.lookup == nil {
		return nil
	}
	return s.lookup(key)
}

// custom returns the group's custom plugin or library with a name, or nil.
func (s *Plugins) custom(name string) *musterv1.CustomPlugin {
	if s.lookup == nil || !resource.IsCustomName(name) {
		return nil
	}
	return s.object(resource.CustomPluginKey(name)).GetCustomPlugin()
}

// find returns a built-in or custom plugin, or nil.
func (s *Plugins) find(name string) *Plugin {
	custom := s.custom(name)
	if custom == nil {
		return s.byName[name]
	}
	p := codePlugin(name)
	p.Text, p.Schemas = custom.GetDesc(), s.customSchemas
	return &p
}

// IsCode reports whether a plugin is an inline one, or a custom plugin of the set's group.
func (s *Plugins) IsCode(name string) bool {
	return resource.IsInlineCode(name) || s.custom(name) != nil
}

// codePlugin returns what inline and custom plugins have in common.
func codePlugin(name string) Plugin {
	return Plugin{Name: name, Inspects: always(anyHeader), Compile: compileCode}
}

// Libraries returns a custom plugin followed by all that it requires, directly or not, of its owner's. It returns nil for other
// plugins, and stops soon after the limit.
func (s *Plugins) Libraries(name string) (all []*musterv1.CustomPlugin) {
	if first := s.custom(name); first != nil {
		all = append(all, first)
	}
	for i := 0; i < len(all) && len(all) <= resource.MaxModules; i++ {
		for _, required := range all[i].GetModule().GetRequires() {
			if library := s.custom(required); library != nil && ownerOf(library) == ownerOf(all[0]) && !slices.Contains(all, library) {
				all = append(all, library)
			}
		}
	}
	return all
}

func ownerOf(p *musterv1.CustomPlugin) string { return p.GetLabels()[owner.Label] }

// timing returns the phases and the priority of code; no phases for other plugins.
func (s *Plugins) timing(c Configured) (phases []luaapi.Phase, priority int) {
	if resource.IsInlineCode(c.Name) {
		phases = []luaapi.Phase{luaapi.Phase(cmp.Or(c.Config.GetFields()["phase"].GetStringValue(), string(luaapi.Access)))}
		priority = catalog.PluginNamed(c.Name).Priority
	} else {
		module := s.custom(c.Name).GetModule()
		for _, phase := range module.GetPhases() {
			phases = append(phases, luaapi.Phase(phase))
		}
		priority = int(module.GetPriority())
	}
	if given := c.Config.GetFields()["_meta"].GetStructValue().GetFields()["priority"]; given != nil {
		priority = int(min(max(given.GetNumberValue(), math.MinInt32), math.MaxInt32))
	}
	return phases, priority
}

// codeFacts returns what code and its libraries do to a request.
func (s *Plugins) codeFacts(c Configured) (all luaapi.Facts) {
	add := func(sets []string, readsBody, setsPath bool) {
		all.Sets, all.ReadsBody, all.SetsPath = append(all.Sets, sets...), all.ReadsBody || readsBody, all.SetsPath || setsPath
	}
	for _, library := range s.Libraries(c.Name) {
		add(library.GetModule().GetSets(), library.GetModule().GetReadsBody(), library.GetModule().GetSetsPath())
	}
	for _, f := range s.inlineFunctions(c) {
		add(f.facts.Sets, f.facts.ReadsBody, f.facts.SetsPath)
	}
	return all
}

// compileCode checks code for its object. [Output.compileProgram] joins it with the other code of the same requests.
func compileCode(out *Output, config Config) {
	c := Configured{Name: out.plugin, Config: config.Struct, Origin: out.owner}
	out.Guards, out.Aborts = true, true
	if message, hint := out.codeFault(c); message != "" {
		out.conflict = problemAt("", resource.CodeConflict, message, hint)
		return
	}
	out.warnOfMissingRoute(c)
	if out.owner != out.object { // the service or plugin config has delivered its sources
		return
	}
	for _, f := range out.set.inlineFunctions(c) {
		// Both inline plugins may have the same function.
		if part := Delivered(codeconfig.Sources, f.id, f.source); !slices.ContainsFunc(out.Parts, func(p Part) bool { return p.Name == part.Name }) {
			out.add(part)
		}
	}
}

// codeFault returns why the object being compiled cannot have some code.
func (o *Output) codeFault(c Configured) (message, hint string) {
	libraries := o.set.Libraries(c.Name)
	unloaded := slices.IndexFunc(libraries, func(p *musterv1.CustomPlugin) bool { return p.GetModule().GetDigest() == "" })
	phases, _ := o.set.timing(c)
	switch {
	case unloaded >= 0:
		return fmt.Sprintf("the source of %s has not been loaded", resource.CustomPluginKey(libraries[unloaded].GetId())), "correct the source, and apply it"
	case len(libraries) > 0 && ownerOf(libraries[0]) != owner.Of(o.set.object(c.Origin)):
		return "the custom plugin has another owner than this object", "code is used only by its owner's objects: copy it under another name"
	case len(libraries) > resource.MaxModules:
		return fmt.Sprintf("the custom plugin requires more than %d libraries", resource.MaxModules-1), "merge some of them"
	case len(phases) == 0:
		return "the custom plugin is a library: its source returns no table with a phase",
			"end the source with `return _M`, and give _M a function such as access; or require it from another custom plugin"
	case !o.global():
		return "", ""
	}
	switch facts := o.set.codeFacts(c); {
	case facts.ReadsBody:
		return "a global rule cannot read bodies: Envoy buffers them only per route", "use the plugin on services"
	case facts.SetsPath:
		return "a global rule cannot change the path, which routes may rewrite too", "use the plugin on services"
	}
	return "", ""
}

// SourceOf returns the part by which a custom plugin, which may be nil, delivers its source.
func SourceOf(p *musterv1.CustomPlugin) []Part {
	if p.GetModule().GetDigest() == "" {
		return nil
	}
	return []Part{Delivered(codeconfig.Sources, customID(p), codeconfig.Source{Name: p.GetId(), Text: p.GetSource()})}
}

func customID(p *musterv1.CustomPlugin) string {
	return codeconfig.SourceID(p.GetId(), p.GetModule().GetDigest())
}
