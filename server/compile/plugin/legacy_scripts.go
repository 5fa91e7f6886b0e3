package plugin

import (
	_ "embed" // the scripts

	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/level"
)

// Gateways implement the Lua scripts in Go, and from level 3 reject any other text than that of their release.
// Groups of their level are therefore compiled with that text, which must never change. The server, relay or
// agent that serves an Envoy gives it the current text instead, which has the security fixes.
var (
	//go:embed legacy3/csrf.lua
	csrfScript3 string
	//go:embed legacy3/forward_auth.lua
	forwardAuthScript3 string
	//go:embed legacy3/jwt_base64.lua
	base64Script3 string
	//go:embed legacy3/jwt_signature.lua
	signatureScript3 string
	//go:embed legacy3/jwt_token.lua
	tokenScript3 string
	//go:embed legacy3/responses.lua
	responsesScript3 string
)

// legacyScript is the text that a script has in groups without a feature.
type legacyScript struct {
	current string
	before  level.Feature
	text    string
}

// legacyScripts lists the earlier texts of scripts, newest first. A script that changes again gets another row.
func legacyScripts() []legacyScript {
	return []legacyScript{
		{csrfSource(), level.FixedScripts, csrfScript3 + sha256Script},
		{forwardAuthScript, level.FixedScripts, forwardAuthScript3},
		{tokenSource(), level.FixedScripts, tokenScript3 + base64Script3},
		{signatureSource(), level.FixedScripts, signatureScript3 + sha256Script + base64Script3},
		{responsesScript, level.FixedScripts, responsesScript3},
	}
}

// UseLegacyScripts replaces the scripts in a typed_per_filter_config by the texts of the set's level, and reports
// whether there were any to replace.
func (s *Plugins) UseLegacyScripts(perFilter map[string]*anypb.Any) bool {
	texts := s.forms[s.level].scripts
	return len(texts) > 0 && replaceScripts(perFilter, texts)
}

// scriptsAt maps the current text of each script that differs at a level to its text there.
func scriptsAt(l level.Level) map[string]string {
	texts := map[string]string{}
	for _, s := range legacyScripts() {
		if !l.Has(s.before) {
			texts[s.current] = s.text
		}
	}
	return texts
}

// UseCurrentScripts undoes [Plugins.UseLegacyScripts] for any level.
func UseCurrentScripts(perFilter map[string]*anypb.Any) {
	current := map[string]string{}
	for _, s := range legacyScripts() {
		current[s.text] = s.current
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
