package loader

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/luaapi"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Runner returns the result of a job, or false if it has none.
type Runner func(Job) (Result, bool)

// Lookup returns an object, or nil.
type Lookup func(resource.Key) *musterv1.Resource

// Group is a version of a group.
type Group struct {
	// Lookup finds its custom plugins. One without a module counts as not loaded yet.
	Lookup Lookup
	// Before finds the objects as they were, and so decides which code is new. Without it no code is, and what
	// is refused only in new code gets a warning.
	Before Lookup
}

// Loader loads the code of one version of a group. Once its Runner has returned false, it asks for no more jobs, and what it
// returns means nothing.
type Loader struct {
	group    Group
	runner   Runner
	stopped  bool
	programs map[string]*program
}

// New returns a loader for a group.
func New(group Group, runner Runner) *Loader {
	return &Loader{group: group, runner: runner, programs: map[string]*program{}}
}

func (l *Loader) run(job Job) (result Result) {
	if !l.stopped {
		var ok bool
		result, ok = l.runner(job)
		l.stopped = !ok
	}
	return result
}

func (l *Loader) plugin(name string) *musterv1.CustomPlugin {
	return l.group.Lookup(resource.CustomPluginKey(name)).GetCustomPlugin()
}

// program is a custom plugin, followed by the libraries that it can require.
type program struct {
	plugins []*musterv1.CustomPlugin
	digest  Digest
}

// program returns that of an existing plugin. It ends after one plugin more than resource.MaxModules.
func (l *Loader) program(name string) *program {
	if p := l.programs[name]; p != nil {
		return p
	}
	p := &program{plugins: []*musterv1.CustomPlugin{l.plugin(name)}}
	var inputs []any
	for i := 0; i < len(p.plugins); i++ {
		module := l.scanned(p.plugins[i])
		inputs = append(inputs, p.plugins[i].GetId(), module.GetDigest(), envNames(p.plugins[i]))
		for _, name := range module.GetRequires() {
			if library := l.plugin(name); library != nil && len(p.plugins) <= resource.MaxModules && !slices.Contains(p.plugins, library) {
				p.plugins = append(p.plugins, library)
			}
		}
	}
	p.digest, l.programs[name] = digestOf(inputs...), p
	return p
}

// scanned returns at least the part of a module that depends only on its own source.
func (l *Loader) scanned(p *musterv1.CustomPlugin) *musterv1.LuaModule {
	if p.GetModule() != nil {
		return p.GetModule()
	}
	return l.run(scanJob(p.GetSource())).module
}

func envNames(p *musterv1.CustomPlugin) []string { return slices.Sorted(maps.Keys(p.GetEnv())) }

// Same reports whether two versions of a custom plugin load alike, given the same libraries. Either may be nil.
func Same(a, b *musterv1.CustomPlugin) bool {
	return a.GetSource() == b.GetSource() && slices.Equal(envNames(a), envNames(b))
}

// Module loads an existing custom plugin. The module is nil if one of the problems is not a warning.
func (l *Loader) Module(name string) (*musterv1.LuaModule, resource.Problems) {
	return l.module(name, true)
}

// Dependent is Module for a plugin of which only a library has changed. It leaves out the warnings that no library can cause.
func (l *Loader) Dependent(name string) (*musterv1.LuaModule, resource.Problems) {
	return l.module(name, false)
}

func (l *Loader) module(name string, edited bool) (*musterv1.LuaModule, resource.Problems) {
	key := resource.CustomPluginKey(name)
	if luaapi.Reserved(name) {
		return nil, resource.Problems{{Object: key, Path: "id", Code: resource.CodeConflict, Message: fmt.Sprintf("%q is reserved for a built-in module", name), Hint: "choose another name"}}
	}
	p := l.program(name)
	if len(p.plugins) > resource.MaxModules {
		return nil, Result{failure: fmt.Sprintf("requires more than %d libraries, directly or through others", resource.MaxModules-1)}.problems(key, "source")
	}
	scanned, described := l.scanned(p.plugins[0]), l.run(describeJob(p))
	if !edited {
		described.warnings = nil
	}
	problems := l.judge(described, key, "source", l.isNewComparison)
	if described.module == nil {
		missing := func(name string) bool { return l.plugin(name) == nil && strings.Contains(described.failure, name) }
		if slices.ContainsFunc(scanned.GetRequires(), missing) {
			problems[0].Hint = "if it is a library of yours, add it as a custom plugin; without a server, it must be in the files too"
		}
		return nil, problems
	}
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		return nil, problems
	}
	module := proto.CloneOf(scanned)
	module.Priority, module.Phases, module.Schema = described.module.GetPriority(), slices.Clone(described.module.GetPhases()), described.module.GetSchema()
	return module, problems
}

// isNewComparison reports whether a source that takes part in a comparison has changed, or env has lost the variable.
func (l *Loader) isNewComparison(c luaapi.UnsetComparison) bool {
	before := func(name string) *musterv1.CustomPlugin {
		return l.group.Before(resource.CustomPluginKey(name)).GetCustomPlugin()
	}
	_, removed := before(c.Reader).GetEnv()[c.Variable]
	return removed || before(c.Reader).GetSource() != l.plugin(c.Reader).GetSource() || before(c.Comparer).GetSource() != l.plugin(c.Comparer).GetSource()
}

// judge returns the problems of a result, and refuses the comparisons that are new. It calls isNew only if the group has Before.
func (l *Loader) judge(r Result, key resource.Key, path string, isNew func(luaapi.UnsetComparison) bool) resource.Problems {
	problems := r.problems(key, path)
	for _, w := range r.ofProgram {
		p := problemOf(w, key, path)
		if w.Unset != nil && l.group.Before != nil && isNew(*w.Unset) {
			p.Code, p.Warning = resource.CodeInvalid, false
		}
		problems = append(problems, p)
	}
	return problems
}

// Inline checks the inline functions of an object, except those that its earlier version, which may be nil, has in the same phase.
func (l *Loader) Inline(r, before *musterv1.Resource) (problems resource.Problems) {
	if r.GetCustomPlugin() != nil {
		return nil
	}
	type function struct {
		text  string
		phase luaapi.Phase
	}
	had := map[function]bool{}
	for _, s := range resource.Sources(before) {
		had[function{s.Text, phaseOf(before, s)}] = true
	}
	for _, s := range resource.Sources(r) {
		if key, phase := resource.KeyOf(r), phaseOf(r, s); !had[function{s.Text, phase}] {
			problems = append(problems, l.judge(l.run(inlineJob(s, phase)), key, s.Path, func(luaapi.UnsetComparison) bool {
				return !slices.ContainsFunc(resource.Sources(l.group.Before(key)), func(stored resource.Source) bool { return stored.Text == s.Text })
			})...)
		}
	}
	return problems
}

// phaseOf returns the phase of one of an object's inline functions.
func phaseOf(r *musterv1.Resource, s resource.Source) luaapi.Phase {
	return cmp.Or(luaapi.Phase(resource.RequestPlugins(r)[s.Plugin].GetFields()["phase"].GetStringValue()), luaapi.Access)
}

// NewSources returns the sources of an object that its earlier version, which may be nil, lacks.
func NewSources(r, before *musterv1.Resource) []resource.Source {
	sources := resource.Sources(r)
	if len(sources) == 0 {
		return nil
	}
	had := map[string]bool{}
	for _, s := range resource.Sources(before) {
		had[s.Text] = true
	}
	return slices.DeleteFunc(sources, func(s resource.Source) bool { return had[s.Text] })
}

// Config has a custom plugin check its configuration in an object. served is the object with its secrets resolved; if it is nil,
// a failure that an unknown secret may have caused is a warning. The compiler refuses plugins that are missing or have no phase.
func (l *Loader) Config(r, served *musterv1.Resource, name string) resource.Problems {
	written := resource.RequestPlugins(r)[name]
	if l.stopped || written == nil || len(l.plugin(name).GetModule().GetPhases()) == 0 {
		return nil
	}
	alone := resource.WithPlugin(name, written)
	config := resource.RequestPlugins(served)[name]
	unresolved := config == nil && (len(resource.SecretRefs(alone)) > 0 || resource.HasMask(alone))
	if config == nil {
		config = written
	}
	result := l.run(configJob(l.program(name), config, resource.RequestPlugins(resource.Redact(alone))[name]))
	problems := result.problems(resource.KeyOf(r), resource.FieldPath("plugins", name))
	if unresolved && result.failure != "" {
		problems[0].Warning, problems[0].Hint = true, "a secret may be the cause: only a server can check its value"
	}
	return problems
}

// Load gives the custom plugins among valid objects their modules, and checks all their code without resolving secrets.
// The loader must find these very objects.
func (l *Loader) Load(objects []*musterv1.Resource) (problems resource.Problems) {
	for _, r := range objects {
		if p := r.GetCustomPlugin(); p != nil {
			module, found := l.Module(p.GetId())
			p.Module, problems = module, append(problems, found...)
		}
	}
	for _, r := range objects {
		problems = append(problems, l.Inline(r, nil)...)
		for _, ref := range resource.CodeReferences(r) {
			problems = append(problems, l.Config(r, nil, ref.To.ID)...)
		}
	}
	return problems
}

// References is [resource.CodeReferences], also for a custom plugin that is not loaded.
func References(r *musterv1.Resource) (refs []resource.Reference) {
	p := r.GetCustomPlugin()
	if p == nil || p.GetModule() != nil {
		return resource.CodeReferences(r)
	}
	for _, name := range customNames(luaapi.Scan(p.GetSource()).Requires) {
		refs = append(refs, resource.Reference{Path: "source", To: resource.CustomPluginKey(name)})
	}
	return refs
}

// problems leaves out the warnings that need [Loader.judge].
func (r Result) problems(key resource.Key, path string) (problems resource.Problems) {
	if r.failure != "" {
		problems = append(problems, resource.Problem{Object: key, Path: path, Code: resource.CodeInvalid, Message: r.failure})
	}
	for _, w := range r.warnings {
		problems = append(problems, problemOf(w, key, path))
	}
	return problems
}

func problemOf(w luaapi.Warning, key resource.Key, path string) resource.Problem {
	return resource.Problem{Object: key, Path: path, Code: resource.CodeUnsupported, Message: resource.AtLine(w.Line, w.Message), Hint: w.Hint, Warning: true}
}
