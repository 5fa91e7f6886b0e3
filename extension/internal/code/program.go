package code

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/resource"
)

// Sources are parsed and configurations prepared at their first request, so that a data plane with much code applies a
// revision as fast as any other. The leader has loaded all of it before.

// source returns the compiled form of a source.
type source func() (*lua.Chunk, error)

func (rt *Runtime) newSource(_ string, text []byte) (any, error) {
	var s codeconfig.Source
	if err := pluginconfig.Decode(text, nil, &s); err != nil {
		return nil, err
	}
	return source(sync.OnceValues(func() (*lua.Chunk, error) {
		rt.loading.Lock()
		defer rt.loading.Unlock()
		return lua.Compile(s.Name, s.Text)
	})), nil
}

// program is all code of a route, or of the global rules.
type program struct {
	codeconfig.Program
	runtime *Runtime
	uses    []*use
	// fetching counts the HTTP calls that its code is making.
	fetching atomic.Int64
}

// use is a plugin on an object.
type use struct {
	*codeconfig.Use
	title   string
	prepare func() (*luaapi.Plugin, error)
	// lines and errors limit what the code logs, and what is logged about it.
	lines, errors logLimit
}

func (rt *Runtime) newProgram(_ string, text []byte) (any, error) {
	p := &program{runtime: rt}
	if err := pluginconfig.Decode(text, nil, &p.Program); err != nil {
		return nil, err
	}
	unknown := func(c codeconfig.Call) bool {
		return c.Use < 0 || c.Use >= len(p.Uses) || !slices.Contains(luaapi.Phases(), c.Phase) || !slices.Contains(p.Places, c.Place)
	}
	if len(p.Places) == 0 || slices.ContainsFunc(p.Calls, unknown) {
		return nil, errors.New("this release does not know a phase of the code; upgrade the data plane")
	}
	for i := range p.Uses {
		u, err := rt.newUse(&p.Uses[i], p.Level)
		if err != nil {
			return nil, err
		}
		p.uses = append(p.uses, u)
	}
	return p, nil
}

// newUse keeps the sources of a use, which a later revision may remove while requests still run it.
func (rt *Runtime) newUse(config *codeconfig.Use, groupLevel level.Level) (*use, error) {
	ids := slices.Clone(config.Functions)
	for _, m := range config.Modules {
		ids = append(ids, m.Source)
	}
	sources := map[string]source{}
	for _, id := range ids {
		s, found := rt.host.Recent(codeconfig.Sources, id).(source)
		if !found {
			return nil, fmt.Errorf("%s: the source %s is missing", config.Title(), id)
		}
		sources[id] = s
	}
	return &use{Use: config, title: config.Title(), prepare: sync.OnceValues(func() (*luaapi.Plugin, error) {
		chunks := map[string]*lua.Chunk{}
		for _, id := range ids {
			chunk, err := sources[id]()
			if err != nil {
				return nil, err
			}
			chunks[id] = chunk
		}
		code := codeOf(config, chunks)
		code.Level, code.Version = groupLevel, rt.versionOf(config)
		code.CodeVersion = rt.versionOf(&codeconfig.Use{Functions: config.Functions, Modules: config.Modules})
		return rt.api().Prepare(code)
	})}, nil
}

// versionOf returns a digest of a use. Its key is random, so code that shows the digest tells nothing about the secrets in it.
func (rt *Runtime) versionOf(u *codeconfig.Use) string {
	digest := hmac.New(sha256.New, []byte(rt.versionKey))
	digest.Write(pluginconfig.Encode(u))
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
