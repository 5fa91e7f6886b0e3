package plugin

import (
	_ "embed" // the scripts

	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/types/known/anypb"
)

// Gateways of level 3 implement the Lua scripts in Go, and reject any other text than that of their release.
// Groups below level 4 are therefore compiled with that text, which must never change. The server, relay or
// agent that serves an Envoy gives it the current text instead, which has the security fixes.
var (
	//go:embed level3/csrf.lua
	csrfScript3 string
	//go:embed level3/forward_auth.lua
	forwardAuthScript3 string
	//go:embed level3/jwt_base64.lua
	base64Script3 string
	//go:embed level3/jwt_signature.lua
	signatureScript3 string
	//go:embed level3/jwt_token.lua
	tokenScript3 string
	//go:embed level3/responses.lua
	responsesScript3 string
)

// changedScripts maps each script that has changed since level 3 to its text at that level.
func changedScripts() map[string]string {
	return map[string]string{
		csrfSource():      csrfScript3 + sha256Script,
		forwardAuthScript: forwardAuthScript3,
		tokenSource():     tokenScript3 + base64Script3,
		signatureSource(): signatureScript3 + sha256Script + base64Script3,
		responsesScript:   responsesScript3,
	}
}

// UseScriptsOfLevel3 replaces the scripts in a typed_per_filter_config by those of level 3, and reports
// whether there were any to replace.
func UseScriptsOfLevel3(perFilter map[string]*anypb.Any) bool {
	return replaceScripts(perFilter, changedScripts())
}

// UseCurrentScripts undoes [UseScriptsOfLevel3].
func UseCurrentScripts(perFilter map[string]*anypb.Any) {
	current := map[string]string{}
	for now, old := range changedScripts() {
		current[old] = now
	}
	replaceScripts(perFilter, current)
}

func replaceScripts(perFilter map[string]*anypb.Any, by map[string]string) (replaced bool) {
	for name, config := range perFilter {
		lua := &luav3.LuaPerRoute{}
		if !config.MessageIs(lua) || config.UnmarshalTo(lua) != nil {
			continue
		}
		if text, ok := by[lua.GetSourceCode().GetInlineString()]; ok {
			perFilter[name], replaced = packed(script(text, lua.GetFilterContext())), true
		}
	}
	return replaced
}
