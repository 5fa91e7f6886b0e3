package luaapi

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/lua"
)

// values are the arguments or results of a function.
type values = []lua.Value

// native is a function of the API.
type native = func(r *Request, args values) values

// property is a field whose value depends on the request. Without set it is read-only.
type property struct {
	get func(r *Request) lua.Value
	set func(r *Request, v lua.Value)
}

// proxy is a table whose fields all depend on the request.
type proxy struct {
	get func(r *Request, key lua.Value) lua.Value
	set func(r *Request, key, v lua.Value)
}

// constants are numbers in the table that a member names.
type constants map[string]float64

// missingGlobals are LuaJIT's and OpenResty's. Those that the evaluator has take precedence.
var missingGlobals = []string{
	"_G", "collectgarbage", "coroutine", "debug", "dofile", "gcinfo", "getfenv", "io", "jit", "load", "loadfile", "loadstring",
	"module", "ndk", "newproxy", "package", "setfenv",
}

// standardLibraries are the evaluator's.
var standardLibraries = []string{"bit", "math", "string", "table"}

// reservedRoots are the first words of the names of built-in modules.
var reservedRoots = []string{
	"_G", "apisix", "bit", "cjson", "coroutine", "debug", "ffi", "io", "jit", "math", "ngx", "os", "package", "resty", "string", "table",
}

// Reserved reports whether a name is that of a built-in module, or below one.
func Reserved(name string) bool {
	root, _, _ := strings.Cut(name, ".")
	return slices.Contains(reservedRoots, root)
}

const (
	cachedRegexes = 256
	cachedSchemas = 64
)

// API holds the libraries, ngx.shared, and caches of regular expressions and schemas. It is safe for concurrent use.
type API struct {
	// named has every library and member by its full name, with dots. A property's value is true.
	named map[string]lua.Value
	// objects has the metatable of each library's objects, by the library's name.
	objects map[string]*lua.Table
	globals *lua.Table
	// phases has member.phases of each function, by its full name.
	phases map[string][]Phase

	null, emptyArray                                  *lua.Userdata
	arrayMeta, emptyArrayMeta                         *lua.Table
	globalsMeta, ctxMeta, headersMeta, fetchedHeaders *lua.Table
	ctxVar, missingModuleMeta                         *lua.Table
	// recordMetas has the metatable of each table in recordFields.
	recordMetas map[string]*lua.Table

	shared  *sharedStore
	regexes *lru.Cache[regexKey, *regex]
	schemas *lru.Cache[string, cachedSchema]
}

// New builds the libraries.
func New() *API {
	a := &API{
		named: map[string]lua.Value{}, objects: map[string]*lua.Table{}, phases: map[string][]Phase{}, shared: &sharedStore{},
		null: constantData("userdata: NULL"), emptyArray: constantData("userdata: empty_array"),
		arrayMeta: frozen(nil, nil), emptyArrayMeta: frozen(nil, nil),
		ctxMeta:        proxy{get: (*Request).ctxField}.meta(method("__newindex", setCtxField)),
		ctxVar:         frozen(nil, proxy{(*Request).ctxVariable, (*Request).setCtxVariable}.meta(nil)),
		headersMeta:    frozen(method("__index", indexHeaders(catalog.Dashed)), nil),
		fetchedHeaders: frozen(method("__index", indexHeaders(canonical)), nil),

		missingModuleMeta: newMissingModuleMeta(), recordMetas: newRecordMetas(),
	}
	a.regexes, _ = lru.New[regexKey, *regex](cachedRegexes) // fails only for a size below 1
	a.schemas, _ = lru.New[string, cachedSchema](cachedSchemas)

	globals := fieldsOf(lua.Base())
	libraries := map[string]map[string]lua.Value{"": globals}
	for _, name := range []string{"string", "table"} {
		libraries["apisix.core."+name] = fieldsOf(globals[name].(*lua.Table))
	}
	libraries["table"] = fieldsOf(globals["table"].(*lua.Table))
	for library, fields := range libraries {
		for key, v := range fields {
			a.named[strings.TrimPrefix(library+"."+key, ".")] = v
		}
	}
	for _, m := range a.members() {
		a.declare(libraries, m)
	}
	// A library is frozen before the one that contains it.
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(libraries))) {
		if name == "table" { // portable code tests for its members
			a.define(libraries, name, frozen(libraries[name], nil))
		} else if name != "" {
			a.define(libraries, name, a.library(name, libraries[name]))
		}
	}
	delete(globals, "apisix")
	delete(globals, "cjson")
	delete(globals, "resty")
	a.globals = frozen(globals, proxy{get: func(r *Request, key lua.Value) lua.Value {
		if name, _ := key.(string); slices.Contains(missingGlobals, name) {
			r.unsupported(name)
		}
		return nil
	}}.meta(nil))
	a.globalsMeta = a.moduleGlobals(nil, nil)
	return a
}

// declare adds a member to its library, and creates the libraries above it.
func (a *API) declare(libraries map[string]map[string]lua.Value, m member) {
	name := m.path()
	for parent, _ := splitName(name); parent != ""; parent, _ = splitName(parent) {
		if libraries[parent] == nil {
			libraries[parent] = map[string]lua.Value{}
		}
	}
	switch v := m.value.(type) {
	case constants:
		parent, _ := splitName(name)
		for key, number := range v {
			a.define(libraries, parent+"."+key, number)
		}
	case native:
		_, key := splitName(name)
		a.phases[name] = m.phases
		a.define(libraries, name, function(key, func(r *Request, args values) values {
			r.needPhase(m.phases, name)
			return v(r, args)
		}))
	case proxy:
		a.define(libraries, name, frozen(nil, v.meta(nil)))
	default:
		a.define(libraries, name, v)
	}
}

func (a *API) define(libraries map[string]map[string]lua.Value, name string, v lua.Value) {
	parent, key := splitName(name)
	libraries[parent][key], a.named[name] = v, v
	if _, is := v.(property); is {
		a.named[name] = true
	}
}

// library returns a frozen table that aborts for a field that it lacks.
func (a *API) library(name string, fields map[string]lua.Value) *lua.Table {
	properties := map[lua.Value]property{}
	for key, v := range fields {
		if p, is := v.(property); is {
			properties[key] = p
			delete(fields, key)
		}
	}
	access := proxy{
		get: func(r *Request, key lua.Value) lua.Value {
			p, found := properties[key]
			if !found {
				r.unsupported(name + "." + r.s.ToString(key))
			}
			return p.get(r)
		},
		set: func(r *Request, key, v lua.Value) {
			p := properties[key]
			if p.set == nil {
				r.abort("%s.%s cannot be assigned: libraries are read-only", name, r.s.ToString(key))
			}
			p.set(r, v)
		},
	}
	if name == "ngx.shared" {
		fields, access.get = nil, (*Request).dictionary
	}
	var metamethods map[string]lua.Value
	if name == "resty.jit-uuid" {
		metamethods = map[string]lua.Value{"__call": fields["generate_v4"]}
	}
	t := frozen(fields, access.meta(metamethods))
	a.objects[name] = frozen(map[string]lua.Value{"__index": t}, nil)
	return t
}

// moduleGlobals returns the metatable of a module's globals, which gives the module its own require and os.getenv.
func (a *API) moduleGlobals(p *Plugin, env map[string]string) *lua.Table {
	os := a.named["os"].(*lua.Table)
	fields := fieldsOf(os)
	fields["getenv"] = function("getenv", func(r *Request, args values) values {
		if value, found := env[r.text(args, 0)]; found {
			return values{value}
		}
		return values{nil}
	})
	own := frozen(fields, os.Meta())
	globals := fieldsOf(a.globals)
	globals["os"] = own
	globals["require"] = function("require", func(r *Request, args values) values {
		if name := r.s.CheckString(args, 0); name != "os" {
			return values{r.require(p, name)}
		}
		return values{own}
	})
	return frozen(map[string]lua.Value{"__index": frozen(globals, a.globals.Meta())}, nil)
}

// builtIn returns the built-in module of a name, or nil.
func (a *API) builtIn(name string) lua.Value {
	if v := a.named[name]; Reserved(name) && (lua.TypeName(v) == "table" || strings.HasPrefix(name, "table.")) {
		return v
	}
	return nil
}

// missingModule can be required, so that an unused require does no harm. Any use of it aborts.
func (r *Request) missingModule(name string) lua.Value {
	r.s.Alloc(lua.UserdataBytes)
	return &lua.Userdata{Kept: r.list(name), Meta: r.api.missingModuleMeta}
}

func newMissingModuleMeta() *lua.Table {
	fail := function("require", func(r *Request, args values) values {
		name := "?"
		if module, is := lua.Arg(args, 0).(*lua.Userdata); is && module.Meta == r.api.missingModuleMeta {
			name = module.Kept.Get(1.0).(string)
		}
		r.abort("the module %s is not available in muster", name)
		return nil
	})
	return frozen(map[string]lua.Value{"__index": fail, "__newindex": fail, "__call": fail, "__len": fail}, nil)
}

// object returns a value whose methods are the functions of a library.
func (r *Request) object(library string, data any) lua.Value {
	r.s.Alloc(lua.UserdataBytes)
	return &lua.Userdata{Data: data, Meta: r.api.objects[library]}
}

// receiver returns the data of the object that a method was called on.
func receiver[T any](r *Request, args values) T {
	u, _ := lua.Arg(args, 0).(*lua.Userdata)
	if u == nil {
		u = &lua.Userdata{}
	}
	data, ok := u.Data.(T)
	if !ok {
		r.s.Raise("bad self: call the method with a colon, on its object")
	}
	return data
}

// meta returns the metatable that implements the proxy, with further metamethods.
func (p proxy) meta(more map[string]lua.Value) *lua.Table {
	fields := method("__index", func(r *Request, args values) values { return r.s.Return(p.get(r, lua.Arg(args, 1))) })
	if p.set != nil {
		fields["__newindex"] = function("__newindex", func(r *Request, args values) values {
			p.set(r, lua.Arg(args, 1), lua.Arg(args, 2))
			return nil
		})
	}
	maps.Copy(fields, more)
	return frozen(fields, nil)
}

func function(name string, f native) *lua.Function {
	return lua.NewFunction(name, func(s *lua.State, args values) values { return f(s.Host.(*Request), args) })
}

// closure returns a function for one request. f must reach the code's strings and tables only through kept.
func (r *Request) closure(name string, kept *lua.Table, f native) *lua.Function {
	return r.s.NewClosure(name, kept, 0, func(_ *lua.State, args values) values { return f(r, args) })
}

func method(name string, f native) map[string]lua.Value {
	return map[string]lua.Value{name: function(name, f)}
}

func frozen(fields map[string]lua.Value, meta *lua.Table) *lua.Table {
	t := lua.Library(fields)
	if meta != nil {
		t.SetMeta(meta)
	}
	return lua.Freeze(t)
}

func constantData(text string) *lua.Userdata {
	return &lua.Userdata{Meta: frozen(method("__tostring", returns(text)), nil)}
}

// returns is a function with constant results.
func returns(results ...lua.Value) native {
	return func(*Request, values) values { return slices.Clone(results) }
}

// fieldsOf lists a library, outside any request's budget.
func fieldsOf(t *lua.Table) map[string]lua.Value {
	fields := map[string]lua.Value{}
	for k, v := range lua.NewState(LoadSteps, LoadBytes).All(t) {
		fields[fmt.Sprint(k)] = v
	}
	return fields
}

func splitName(name string) (library, key string) {
	at := strings.LastIndexByte(name, '.')
	return name[:max(at, 0)], name[at+1:]
}
