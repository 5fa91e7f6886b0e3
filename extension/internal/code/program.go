package code

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/extension/internal/rewrite"
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/resource"
)

// Sources are parsed and configurations prepared at their first request, so that a data plane with much code applies a
// revision as fast as any other. The leader has loaded all of it before.

// source is the text of a custom plugin or an inline function.
type source struct {
	chunk func() (*lua.Chunk, error)
	// assigned returns the names that it assigns in ctx.var.
	assigned             func() []string
	namesUpstreamHeaders bool
}

func (rt *Runtime) newSource(_ string, text []byte) (any, error) {
	var s codeconfig.Source
	if err := pluginconfig.Decode(text, nil, &s); err != nil {
		return nil, err
	}
	return &source{
		chunk: sync.OnceValues(func() (*lua.Chunk, error) {
			rt.loading.Lock()
			defer rt.loading.Unlock()
			return lua.Compile(s.Name, s.Text)
		}),
		assigned: sync.OnceValue(func() []string {
			rt.loading.Lock()
			defer rt.loading.Unlock()
			return rt.api().AssignedVariables(s.Text)
		}),
		namesUpstreamHeaders: namesUpstreamHeaders(s.Text),
	}, nil
}

func namesUpstreamHeaders(text string) bool { return strings.Contains(text, "upstream_http_") }

// program is all code of a route, or of the global rules.
type program struct {
	codeconfig.Program
	runtime *Runtime
	uses    []*use
	// fetching counts the HTTP calls that its code is making.
	fetching atomic.Int64
	share    *share
	// rewriteRule returns Rewrite, which must be set.
	rewriteRule func() (*rewrite.Rule, error)
}

// use is a plugin on an object.
type use struct {
	*codeconfig.Use
	title                string
	sources              map[string]*source // by id
	namesUpstreamHeaders bool
	prepare              func() (*luaapi.Plugin, error)
	// lines and errors limit what the code logs, and what is logged about it.
	lines, errors logLimit
}

func (rt *Runtime) newProgram(_ string, text []byte) (any, error) {
	p := &program{runtime: rt, share: rt.capacity.newShare()}
	if err := pluginconfig.Decode(text, nil, &p.Program); err != nil {
		return nil, err
	}
	unknown := func(c codeconfig.Call) bool {
		return c.Use < 0 || c.Use >= len(p.Uses) || !slices.Contains(luaapi.Phases(), c.Phase) || !slices.Contains(p.Places, c.Place) ||
			(c.AfterRewrite && p.Rewrite == nil)
	}
	if len(p.Places) == 0 || slices.ContainsFunc(p.Calls, unknown) {
		return nil, errors.New("this release does not know a phase of the code; upgrade the data plane")
	}
	for i := range p.Uses {
		u, err := p.newUse(&p.Uses[i])
		if err != nil {
			return nil, err
		}
		p.uses = append(p.uses, u)
	}
	p.rewriteRule = sync.OnceValues(func() (*rewrite.Rule, error) {
		rule := &rewrite.Rule{Rewrite: settings.Rewrite{URI: p.Rewrite.URI, Pairs: p.Rewrite.Pairs}}
		return rule, rule.Compile()
	})
	return p, nil
}

// newUse keeps the sources of a use, which a later revision may remove while requests still run it.
func (p *program) newUse(config *codeconfig.Use) (*use, error) {
	ids := slices.Clone(config.Functions)
	for _, m := range config.Modules {
		ids = append(ids, m.Source)
	}
	u := &use{Use: config, title: config.Title(), sources: map[string]*source{}}
	u.namesUpstreamHeaders = namesUpstreamHeaders(string(pluginconfig.Encode(config.Config)))
	for _, id := range ids {
		s, found := p.runtime.host.Recent(codeconfig.Sources, id).(*source)
		if !found {
			return nil, fmt.Errorf("%s: the source %s is missing", config.Title(), id)
		}
		u.sources[id], u.namesUpstreamHeaders = s, u.namesUpstreamHeaders || s.namesUpstreamHeaders
	}
	u.prepare = sync.OnceValues(func() (*luaapi.Plugin, error) {
		chunks := map[string]*lua.Chunk{}
		for _, id := range ids {
			chunk, err := u.sources[id].chunk()
			if err != nil {
				return nil, err
			}
			chunks[id] = chunk
		}
		code := codeOf(config, chunks)
		code.Route = p.Route
		code.Version, code.CodeVersion = p.runtime.versionOf(config, p.Route), p.runtime.versionOf(config.Functions, config.Modules)
		code.Assigns = func(variable string) bool { return p.assigns(config.Scope, variable) }
		return p.runtime.api().Prepare(code)
	})
	return u, nil
}

// assigns reports whether the code of a scope assigns a name in ctx.var.
func (p *program) assigns(scope luaapi.Scope, variable string) bool {
	for _, u := range p.uses {
		if u.Scope != scope {
			continue
		}
		for _, s := range u.sources {
			if _, found := slices.BinarySearch(s.assigned(), variable); found {
				return true
			}
		}
	}
	return false
}

// namesUpstreamHeaders reports whether any of the program's code or configurations names a variable upstream_http_NAME.
func (p *program) namesUpstreamHeaders() bool {
	return slices.ContainsFunc(p.uses, func(u *use) bool { return u.namesUpstreamHeaders })
}

// versionOf returns a digest of configurations. Its key is random, so code that shows the digest tells nothing about the secrets in it.
func (rt *Runtime) versionOf(configs ...any) string {
	digest := hmac.New(sha256.New, []byte(rt.versionKey))
	digest.Write(pluginconfig.Encode(configs))
	return hex.EncodeToString(digest.Sum(nil)[:16])
}

// codeOf returns a use with its compiled sources, which chunks has by id.
func codeOf(u *codeconfig.Use, chunks map[string]*lua.Chunk) luaapi.Code {
	code := luaapi.Code{Name: u.Plugin, Phases: u.Phases, Config: u.Config, Modules: map[string]luaapi.Module{}}
	if config, err := structpb.NewStruct(u.Config); err == nil { // it has only values of JSON
		masked := resource.RequestPlugins(resource.Redact(resource.WithPlugin(u.Plugin, config)))[u.Plugin]
		code.Secrets = maskedStrings(structpb.NewStructValue(config), structpb.NewStructValue(masked))
	}
	for _, id := range u.Functions {
		code.Functions = append(code.Functions, chunks[id])
	}
	for name, m := range u.Modules {
		code.Modules[name] = luaapi.Module{Chunk: chunks[m.Source], Env: m.Env}
	}
	return code
}

// maskedStrings returns the strings in a value that differ in its masked form.
func maskedStrings(value, masked *structpb.Value) (secrets []string) {
	if value.GetStringValue() != "" && value.GetStringValue() != masked.GetStringValue() {
		return []string{value.GetStringValue()}
	}
	for name, field := range value.GetStructValue().GetFields() {
		secrets = append(secrets, maskedStrings(field, masked.GetStructValue().GetFields()[name])...)
	}
	for i, item := range masked.GetListValue().GetValues() {
		secrets = append(secrets, maskedStrings(value.GetListValue().GetValues()[i], item)...)
	}
	return secrets
}

// has reports whether any of the program's code runs in a phase.
func (p *program) has(phase luaapi.Phase) bool {
	return slices.ContainsFunc(p.Calls, func(c codeconfig.Call) bool { return c.Phase == phase })
}

// followsResponse reports whether any of the program's code runs after the request was forwarded.
func (p *program) followsResponse() bool {
	return slices.ContainsFunc(p.Calls, func(c codeconfig.Call) bool { return !codeconfig.BeforeUpstream(c.Phase) })
}
