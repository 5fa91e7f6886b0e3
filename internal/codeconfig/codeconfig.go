package codeconfig

import (
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/wire"
)

// The plugins of package extension that hold the configurations. Data planes apply secrets in the order of their names, so a
// source arrives before the programs that name it.
const (
	// Sources has a [Source] for each id that [SourceID] returns.
	Sources = "lua-code"
	// Programs has a [Program] for each id that a route gives to the steps of the places.
	Programs = "lua-program"
)

// DependencyKind is the kind under which data planes report failing code.
const DependencyKind = "lua"

// Place is a point in a request's way at which code runs. Its value names the step.
type Place string

// The places, in order.
const (
	// BeforeAuthentication also runs the phases of the response.
	BeforeAuthentication Place = "lua-early"
	AfterAuthentication  Place = "lua-rewrite"
	BeforeRestrictions   Place = "lua-access"
	AfterRestrictions    Place = "lua-restricted"
	AfterLimits          Place = "lua-late"
)

// PathStep gives the upstream the path in PathHeader, after all guards have seen the client's. Its id has no meaning.
const PathStep = "lua-path"

// The private headers of code.
const (
	// VariablesHeader has the values of [Variables], separated by tabs.
	VariablesHeader = wire.PrivateHeaderPrefix + "code-variables"
	// MethodHeader has the client's method, if proxy-rewrite changes that.
	MethodHeader = wire.PrivateHeaderPrefix + "code-method"
	// PathHeader has the path that code has chosen for the upstream.
	PathHeader = wire.PrivateHeaderPrefix + "code-path"
)

// Variables lists the variables that only the proxy knows. Those that can contain a tab come last.
func Variables() []string {
	return []string{"server_addr", "server_port", "server_protocol", "route_id", "service_id", "service_name", "route_name"}
}

// Places returns the places in order.
func Places() []Place {
	return []Place{BeforeAuthentication, AfterAuthentication, BeforeRestrictions, AfterRestrictions, AfterLimits}
}

// PlaceOf returns the place that is nearest to a phase and priority of APISIX.
func PlaceOf(phase luaapi.Phase, priority int) Place {
	const multiAuth, ipRestriction, forwardAuth = 2600, 3000, 2002
	switch {
	case !BeforeUpstream(phase), phase == luaapi.Rewrite && priority > multiAuth:
		return BeforeAuthentication
	case phase == luaapi.Rewrite:
		return AfterAuthentication
	case priority > ipRestriction:
		return BeforeRestrictions
	case priority > forwardAuth:
		return AfterRestrictions
	}
	return AfterLimits
}

// BeforeUpstream reports whether a phase runs before the request is forwarded.
func BeforeUpstream(phase luaapi.Phase) bool {
	return phase == luaapi.Rewrite || phase == luaapi.Access
}

// Source is the text of a custom plugin or of an inline function.
type Source struct {
	// Name stands before the line in errors.
	Name string `json:"name"`
	Text string `json:"text"`
}

// SourceID returns the id of a source with the SHA-256 of its text. Changed code has a new id, so no request mixes versions.
func SourceID(name, digest string) string { return name + "@" + digest }

// ProgramLevel is the Level of every program that is compiled.
const ProgramLevel = 7

// Program is all code of a route, or of the global rules.
type Program struct {
	Global bool `json:"global,omitempty"`
	// Level is [ProgramLevel], or 0 in an old cache. The body_filter of such a program gets whole bodies.
	Level uint32 `json:"level,omitempty"`
	// Places are those at which the data plane calls the program, in order. Some have no Calls: the first begins the phases of the
	// response, and the last shows them the request as other plugins have left it.
	Places []Place `json:"places"`
	// Calls are in the order in which they run.
	Calls []Call `json:"calls"`
	Uses  []Use  `json:"uses"`
	// ReadsBody and SetsPath say what the route is prepared for.
	ReadsBody bool `json:"reads_body,omitempty"`
	SetsPath  bool `json:"sets_path,omitempty"`
	// Route is set if the code names a part of it.
	Route   *luaapi.Route `json:"route,omitempty"`
	Rewrite *Rewrite      `json:"rewrite,omitempty"`
}

// Rewrite is what the route's proxy-rewrite does to the path. Data planes do that only after all code has run, and in APISIX later code
// sees it.
type Rewrite struct {
	URI   string   `json:"uri,omitempty"`
	Pairs []string `json:"regex_uri,omitempty"`
	// Original is use_real_request_uri_unsafe.
	Original bool `json:"original,omitempty"`
}

// StateHeader returns the private header by which later places find the state that the first has made.
func (p *Program) StateHeader() string {
	if p.Global {
		return wire.PrivateHeaderPrefix + "code-of-rules"
	}
	return wire.PrivateHeaderPrefix + "code"
}

// Call is one phase of a plugin.
type Call struct {
	// Use is an index into Program.Uses.
	Use   int          `json:"use"`
	Phase luaapi.Phase `json:"phase"`
	Place Place        `json:"place"`
	// AfterRewrite is set if APISIX makes the call after Program.Rewrite.
	AfterRewrite bool `json:"after_rewrite,omitempty"`
}

// Use is a plugin on an object.
type Use struct {
	Plugin string `json:"plugin"`
	// Object is the kind and name of the object with the plugin.
	Object string `json:"object"`
	luaapi.Scope
	Phases []luaapi.Phase `json:"phases"`
	// Functions has the ids of the sources of an inline plugin. Modules has a custom plugin and its libraries, by name.
	Functions []string          `json:"functions,omitempty"`
	Modules   map[string]Module `json:"modules,omitempty"`
	Config    map[string]any    `json:"config,omitempty"`
}

// Title names the code in reports: a custom plugin by its name, an inline one with its object.
func (u *Use) Title() string {
	if u.Functions == nil {
		return u.Plugin
	}
	return u.Plugin + " of " + u.Object
}

// Module is a custom plugin or a library.
type Module struct {
	// Source is the id of its source.
	Source string            `json:"source"`
	Env    map[string]string `json:"env,omitempty"`
}
