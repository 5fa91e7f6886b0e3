package gateway

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// compilerScript joins files of the compiler's Lua scripts.
func compilerScript(t *testing.T, files ...string) (script string) {
	t.Helper()
	for _, file := range files {
		text, err := os.ReadFile("../../server/compile/plugin/" + file)
		if err != nil {
			t.Fatal(err)
		}
		script += string(text)
	}
	return script
}

func TestScripts_ChangedScriptIsRefusedAndItsRoutesFail(t *testing.T) {
	script := compilerScript(t, "csrf.lua", "sha256.lua", "cookie.lua")
	withScript := func(source string) named {
		return res("muster", routeConfiguration("csrf", fmt.Sprintf(
			`{"@type":"type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute","sourceCode":{"inlineString":%q}}`, source)))
	}
	l := newLab(t)
	guarded := catchAll(`{"match":{"prefix":"/"},"directResponse":{"status":200},"metadata":{"filterMetadata":{"csrf":{"name":"token"}}}}`)
	if why := l.refuses(withScript(script+"-- a fix\n"), guarded); !strings.Contains(why, "muster/csrf/1") {
		t.Errorf("the refusal does not name the script: %s", why)
	}
	if got := l.do("GET", "/").status; got != 503 {
		t.Errorf("without its script the route answers %d, want 503", got)
	}
	l.apply(withScript(script))
	if got := l.do("GET", "/").status; got != 200 {
		t.Errorf("with its script the route answers %d, want 200", got)
	}
}
