package luaapi

import (
	"cmp"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

// The budgets of one call of Describe, Check or Prepare, and those with which a Request begins. A data plane renews the latter for each call.
const (
	LoadSteps, LoadBytes       = 100_000, 1 << 20
	RequestSteps, RequestBytes = 10_000_000, 32 << 20
)

// Module is the code of a custom plugin or library, and all that its os.getenv sees.
type Module struct {
	Chunk *lua.Chunk
	Env   map[string]string
}

// Code is one plugin with its configuration.
type Code struct {
	Name string
	// Version changes with the code, its env and Config.
	Version string
	// CodeVersion changes with the code and its env, and is the same for each Config.
	CodeVersion string
	// Phases has the one phase of inline functions, or those that were stored for a custom plugin.
	Phases []Phase
	// Functions are inline functions. They are nil for a custom plugin.
	Functions []*lua.Chunk
	// Modules has the custom plugin Name, and the libraries that it can require.
	Modules map[string]Module
	// Config is decoded JSON, without _meta.
	Config map[string]any
	// Route is nil unless the code may read it.
	Route *Route
	// Assigns reports whether code that shares ctx with this one assigns a name in ctx.var. It may be nil.
	Assigns func(variable string) bool
	// Secrets are values in Config that no error or log line may show.
	Secrets []string
}

// Description is what the top level of a custom plugin declares. A library has no phases.
type Description struct {
	Priority int
	Phases   []Phase
	// Schema is JSON of at most 32 KiB, or empty.
	Schema string
}

// Plugin is code that is ready to run. It is immutable.
type Plugin struct {
	name      string
	version   string
	phases    []Phase
	functions []*lua.Chunk
	modules   map[string]module
	config    *lua.Table
	route     *preparedRoute
	assigns   func(variable string) bool
	// secrets are the values in env and Code.Secrets, also as JSON writes them.
	secrets []string
	// codeVersion is Code.CodeVersion, or else Code.Version.
	codeVersion string
}

type module struct {
	chunk       *lua.Chunk
	globalsMeta *lua.Table
}

// refusedFields are hooks and settings of APISIX's plugins that would have no effect.
var refusedFields = []string{"init", "init_worker", "api", "control_api", "before_proxy", "delayed_body_filter", "preread", "workflow_handler", "run_policy"}

// Describe runs the top level of a custom plugin, where os.getenv gives "1" for each name in env. It
// returns the steps that it used. The error is a *lua.Error.
func (a *API) Describe(name string, modules map[string]Module) (d Description, steps int, err error) {
	p := a.newPlugin(Code{Name: name, Modules: withoutSecrets(modules)}, false)
	steps, err = a.load(p, func(r *Request) {
		var exports *lua.Table
		if d, exports = r.describe(p); len(d.Phases) > 0 && exports.Get("schema") != nil {
			d.Schema = r.schemaText(exports.Get("schema"))
		}
	})
	return d, steps, err
}

// Check tests that each inline chunk returns a function, or that a custom plugin accepts the configuration.
// os.getenv, steps and the error are as for Describe.
func (a *API) Check(c Code) (steps int, err error) {
	c.Modules = withoutSecrets(c.Modules)
	p := a.newPlugin(c, false)
	return a.load(p, func(r *Request) { r.configure(p, c.Config) })
}

// Prepare is Check with the real env, and keeps the configuration with its defaults. It fails if a custom
// plugin has other phases than c.Phases.
func (a *API) Prepare(c Code) (*Plugin, error) {
	p := a.newPlugin(c, true)
	_, err := a.load(p, func(r *Request) {
		p.config = lua.Freeze(r.copyData(r.configure(p, c.Config), 0).(*lua.Table))
		if p.functions != nil {
			return
		}
		if d, _ := r.describe(p); !slices.Equal(slices.Sorted(slices.Values(d.Phases)), slices.Sorted(slices.Values(c.Phases))) {
			r.abort("the plugin has the phases %v here, and had %v when it was stored; they must not depend on the values in env", d.Phases, c.Phases)
		}
	})
	if err != nil {
		return nil, err
	}
	return p, nil
}

func withoutSecrets(modules map[string]Module) map[string]Module {
	masked := map[string]Module{}
	for name, m := range modules {
		masked[name] = Module{m.Chunk, map[string]string{}}
		for key := range m.Env {
			masked[name].Env[key] = "1"
		}
	}
	return masked
}

func (a *API) newPlugin(c Code, realEnv bool) *Plugin {
	p := &Plugin{name: c.Name, version: c.Version, phases: slices.Clone(c.Phases), functions: slices.Clone(c.Functions), modules: map[string]module{}}
	p.route, p.assigns = prepareRoute(c.Route), c.Assigns
	p.codeVersion = cmp.Or(c.CodeVersion, c.Version)
	for name, m := range c.Modules {
		p.modules[name] = module{m.Chunk, a.moduleGlobals(p, maps.Clone(m.Env))}
		if realEnv {
			c.Secrets = slices.AppendSeq(slices.Clip(c.Secrets), maps.Values(m.Env))
		}
	}
	escapes := strings.NewReplacer(`"`, `\"`, `\`, `\\`, "\n", `\n`, "\r", `\r`, "\t", `\t`)
	for _, value := range c.Secrets {
		if value != "" {
			p.secrets = append(p.secrets, slices.Compact([]string{value, escapes.Replace(value)})...)
		}
	}
	return p
}

// load runs f without a request. The result depends only on the code: time and random numbers are fixed.
func (a *API) load(p *Plugin, f func(*Request)) (steps int, err error) {
	r := a.Begin(nil, Scope{}, &Response{})
	r.s.Steps, r.s.Bytes, r.shared = LoadSteps, LoadBytes, &sharedStore{}
	r.s.Random = rand.New(rand.NewPCG(0, 0)).Float64
	err = r.run(p, loading, func() { f(r) })
	return LoadSteps - max(r.s.Steps, 0), err
}

// describe returns the description without its schema, and the plugin's table.
func (r *Request) describe(p *Plugin) (d Description, exports *lua.Table) {
	if _, found := p.modules[p.name]; !found {
		r.abort("the plugin %s has no source", p.name)
	}
	exports, ok := r.require(p, p.name).(*lua.Table)
	if !ok {
		return d, nil
	}
	for _, phase := range Phases() {
		if r.s.Index(exports, string(phase)) != nil {
			d.Phases = append(d.Phases, phase)
		}
	}
	// A library may have a function called log or init.
	if exports.Get("priority") == nil && (len(d.Phases) == 0 || (d.Phases[0] == Log && exports.Get("schema") == nil)) {
		return Description{}, exports
	}
	for _, field := range refusedFields {
		if r.s.Index(exports, field) != nil {
			r.abort("the plugin has %s, which muster does not support; its phases can be %v", field, Phases())
		}
	}
	for _, phase := range d.Phases {
		r.handler(p, phase)
	}
	priority, ok := exports.Get("priority").(float64)
	switch name := exports.Get("name"); {
	case !ok || priority != math.Trunc(priority) || math.Abs(priority) > math.MaxInt32:
		r.abort("the plugin needs a priority that is a whole number, such as priority = 100")
	case exports.Get("type") == "auth":
		r.abort(`the plugin has type = "auth", but code cannot set the consumer; remove the field if the plugin only admits or refuses requests`)
	case name != nil && name != p.name:
		r.abort("the plugin calls itself %s, and its object is named %s; give both the same name", r.s.ToString(name), p.name)
	}
	d.Priority = int(priority)
	return d, exports
}

// configure checks a configuration, and returns it with its defaults.
func (r *Request) configure(p *Plugin, config map[string]any) lua.Value {
	conf := r.fromGo(config, 0)
	for _, chunk := range p.functions {
		r.inlineFunction(chunk)
	}
	if p.functions != nil {
		return conf
	}
	d, exports := r.describe(p)
	results := values{true}
	switch {
	case len(d.Phases) == 0:
		r.abort("%s has no phase: it is a library, which only other custom plugins can use", p.name)
	case exports.Get("check_schema") != nil:
		results = r.s.Call(exports.Get("check_schema"), conf)
	case exports.Get("schema") != nil:
		results = checkSchema(r, values{exports.Get("schema"), conf})
	}
	if !lua.Truthy(lua.Arg(results, 0)) {
		reason := lua.Arg(results, 1)
		if reason == nil {
			reason = "check_schema did not return true"
		}
		r.abort("invalid configuration: %s", r.s.ToString(reason))
	}
	return conf
}

func (r *Request) runChunk(chunk *lua.Chunk, globalsMeta *lua.Table, args ...lua.Value) lua.Value {
	defer func(outer topLevel) { r.topLevel = outer }(r.topLevel)
	r.topLevel = topLevel{chunk: chunk}
	globals := r.s.NewTable()
	globals.SetMeta(globalsMeta)
	return lua.Arg(r.s.Call(r.s.Load(chunk, globals), args...), 0)
}

func (r *Request) inlineFunction(chunk *lua.Chunk) lua.Value {
	f := r.runChunk(chunk, r.api.globalsMeta)
	if _, ok := f.(*lua.Function); !ok {
		r.abort("the code must return a function, as in `return function(conf, ctx) ... end`, and returns %s", lua.TypeName(f))
	}
	return f
}

func (r *Request) handler(p *Plugin, phase Phase) lua.Value {
	f := r.s.Index(r.require(p, p.name), string(phase))
	if _, ok := f.(*lua.Function); !ok {
		r.abort("the plugin's %s must be a function, and is %s", phase, lua.TypeName(f))
	}
	return f
}

// loadedModule is a module whose top level has begun. Its value is nil until the top level has ended.
type loadedModule struct {
	name  string
	chunk *lua.Chunk
	value lua.Value
}

// require runs a module's top level once for each request. p is nil for inline functions.
func (r *Request) require(p *Plugin, name string) lua.Value {
	r.read(len(name))
	if v := r.api.builtIn(name); v != nil {
		return v
	}
	own := strings.TrimPrefix(name, pluginPrefix)
	if p == nil || p.modules[own].chunk == nil {
		return r.missingModule(name)
	}
	m := p.modules[own]
	for _, loaded := range r.modules {
		if loaded.name == own && loaded.chunk == m.chunk {
			if loaded.value == nil {
				r.s.Raise("loop or previous error loading module '%s'", name)
			}
			return loaded.value
		}
	}
	at := len(r.modules)
	r.modules = append(r.modules, loadedModule{name: own, chunk: m.chunk})
	v := r.runChunk(m.chunk, m.globalsMeta, name)
	if v == nil {
		v = true
	}
	r.modules[at].value = v
	return v
}
