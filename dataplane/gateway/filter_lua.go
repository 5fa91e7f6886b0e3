package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

var luaType = filterType{
	config: (*luav3.Lua)(nil), perRoute: (*luav3.LuaPerRoute)(nil),
	fields: `
envoy.extensions.filters.http.lua.v3.Lua: clear_route_cache default_source_code
envoy.extensions.filters.http.lua.v3.LuaPerRoute: source_code filter_context
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		return newLuaFilter(m.(*luav3.Lua))
	},
	newOverride: func(m proto.Message) (any, error) { return newLuaOverride(m.(*luav3.LuaPerRoute)) },
}

// luaFilter has no script of its own; routes supply it. The gateway runs no script of Envoy: it
// recognises the compiler's scripts by their digests and does the same in Go.
type luaFilter struct{}

func (luaFilter) begin(override any) activeFilter {
	if guard, ok := override.(csrfGuard); ok {
		return guard.begin()
	}
	script, _ := override.(activeFilter)
	return script
}

func newLuaFilter(m *luav3.Lua) (httpFilter, error) {
	if m.GetDefaultSourceCode() == nil {
		return luaFilter{}, nil
	}
	name, err := scriptName(m.GetDefaultSourceCode().GetInlineString())
	switch name {
	case wire.LoggersScript:
		return loggersFilter{}, nil
	case wire.UserinfoScript:
		return userinfoEncoder{}, nil
	}
	return nil, fmt.Errorf("default_source_code: %w", cmp.Or(err, errForeignScript))
}

func newLuaOverride(m *luav3.LuaPerRoute) (any, error) {
	if m.GetSourceCode() == nil && m.GetFilterContext() != nil {
		return m.GetFilterContext(), nil // for the filter's own script
	}
	source := m.GetSourceCode().GetInlineString()
	name, err := scriptName(source)
	switch name {
	case wire.HideKeysScript:
		return keyHider{}, nil
	case wire.ResponsesScript, wire.RulesResponsesScript:
		return newRuleChanges(m.GetFilterContext())
	case wire.ForwardAuthScript:
		return authService{m.GetFilterContext(), wire.ForwardAuth}, nil
	case wire.SlashesScript:
		return slashesScript{}, nil
	case wire.CSRFScript:
		return csrfGuard{}, nil
	case wire.LimitTextScript:
		return limitText{}, nil
	case wire.TokenScript:
		return tokenFinder{}, nil
	case wire.SignatureScript:
		return tokenVerifier{}, nil
	case wire.NewMethodScript:
		return methodChanger{}, nil
	case wire.MethodScript:
		method, _, _ := strings.Cut(source[len(wire.MethodScript):], "\n")
		return newMethod(method), nil
	}
	return nil, cmp.Or(err, errForeignScript)
}

// limitText gives refusals the text in a private header.
type limitText struct{}

var textHeader = http.CanonicalHeaderKey(wire.TextHeader)

func (limitText) request(*exchange) *reply { return nil }

func (limitText) response(x *exchange, h http.Header) {
	if text := h[textHeader]; len(text) > 0 {
		delete(h, textHeader)
		h["Content-Length"] = []string{strconv.Itoa(len(text[0]))}
		x.newBody = &text[0]
	}
}

// newMethod is the method with which the request goes upstream.
type newMethod string

func (m newMethod) request(x *exchange) *reply {
	x.newMethod = string(m)
	return nil
}

func (newMethod) response(*exchange, http.Header) {}

// methodChanger changes the method to the one in a private header.
type methodChanger struct{}

var newMethodHeader = http.CanonicalHeaderKey(wire.NewMethodHeader)

func (methodChanger) request(x *exchange) *reply {
	if method := x.in.Header[newMethodHeader]; len(method) > 0 {
		delete(x.in.Header, newMethodHeader)
		x.newMethod = method[0]
	}
	return nil
}

func (methodChanger) response(*exchange, http.Header) {}

// keyHider removes API keys from the request. Each line of a private header names the
// places of a key as HEADER/PARAMETER.
type keyHider struct{}

var hideHeader = http.CanonicalHeaderKey(wire.HideHeader)

func (keyHider) request(x *exchange) *reply {
	noted := x.in.Header[hideHeader]
	delete(x.in.Header, hideHeader)
	for _, note := range noted {
		header, parameter, _ := strings.Cut(note, "/")
		delete(x.in.Header, headerName(header))
		x.removeQuery(parameter)
	}
	return nil
}

func (keyHider) response(*exchange, http.Header) {}

// userinfoEncoder changes X-Userinfo from base64url to standard base64.
type userinfoEncoder struct{}

func (e userinfoEncoder) begin(any) activeFilter { return e }

func (userinfoEncoder) request(x *exchange) *reply {
	if claims := x.in.Header["X-Userinfo"]; len(claims) > 0 {
		x.in.Header["X-Userinfo"] = []string{strings.ReplaceAll(strings.ReplaceAll(claims[0], "-", "+"), "_", "/")}
	}
	return nil
}

func (userinfoEncoder) response(*exchange, http.Header) {}
