package luaapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/lua"
)

const testSecret = "correct-horse"

// custom returns the plugin p, which has KEY in its env and can require the library lib.
func custom(t testing.TB, source string, phases ...Phase) Code {
	return Code{Name: "p", Phases: phases, Modules: map[string]Module{
		"p":   {compile(t, "p", source), map[string]string{"KEY": testSecret}},
		"lib": {compile(t, "lib", `loads = (loads or 0) + 1 return {env = function(name) return os.getenv(name) end, log = print, init = print}`), map[string]string{"OWN": "lib-value"}},
	}}
}

func TestDescribe(t *testing.T) {
	c := custom(t, `ngx.shared.d:set("a", 1) return {name = "p", priority = -5, log = print, rewrite = print, destroy = print,
		schema = {type = "object", required = {}, properties = {key = {default = os.getenv("KEY")}, list = {type = "array", default = {}}}}}`)
	d, steps, err := testAPI().Describe("p", c.Modules)
	want := Description{-5, []Phase{Rewrite, Log}, `{"properties":{"key":{"default":"1"},"list":{"default":[],"type":"array"}},"type":"object"}`}
	if diff := cmp.Diff(want, d); diff != "" || steps == 0 || err != nil {
		t.Errorf("%d steps, %v: %s", steps, err, diff)
	}
	if d, _, err := testAPI().Describe("lib", c.Modules); d.Phases != nil || err != nil {
		t.Errorf("the library is %v (%v)", d, err)
	}
	for source, want := range map[string]string{
		`return {access = print}`:                                                    "needs a priority",
		`return {priority = 1.5, access = print}`:                                    "needs a priority",
		`return {priority = 1, access = 1}`:                                          "must be a function",
		`return {priority = 1, access = print, init = print}`:                        "has init",
		`return {priority = 1, api = print}`:                                         "has api",
		`return {priority = 1, before_proxy = print}`:                                "has before_proxy",
		`return {priority = 1, access = print, type = "auth"}`:                       "cannot set the consumer",
		`return {priority = 1, access = print, name = "q"}`:                          "calls itself q",
		`return require "p"`:                                                         "loop",
		"\nreturn ngx.var.uri":                                                       "p:2: API disabled in the context of init",
		`require("resty.http").new():request_uri("http://a.test")`:                   "API disabled",
		`while true do end`:                                                          lua.ErrSteps.Error(),
		`return {priority = 1, access = print, schema = {title = ("x"):rep(40000)}}`: "larger than 32 KiB",
	} {
		if _, _, err := testAPI().Describe("p", custom(t, source).Modules); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", source, err, want)
		}
	}
}

func TestCheck(t *testing.T) {
	for fields, want := range map[string]string{
		`schema = {properties = {a = {type = "array"}}}`:                           "",
		`schema = {required = {"b"}}`:                                              "missing property 'b'",
		`schema = {required = {"b"}}, check_schema = function() return true end`:   "",
		`check_schema = function(conf) return false, "no " .. os.getenv "KEY" end`: "invalid configuration: no 1",
		`check_schema = function() end`:                                            "did not return true",
		`schema = {type = "thing"}`:                                                "invalid schema",
	} {
		c := custom(t, "return {priority = 1, access = print, "+fields+"}")
		c.Config = map[string]any{"a": []any{}}
		first, err := testAPI().Check(c)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
		if second, _ := testAPI().Check(c); first != second {
			t.Errorf("%s took %d steps, and then %d", fields, first, second)
		}
	}
	if _, err := testAPI().Check(Code{Name: "f", Functions: []*lua.Chunk{compile(t, "f", "local a = 1")}}); !strings.Contains(fmt.Sprint(err), "must return a function") {
		t.Errorf("a chunk without a function: %v", err)
	}
}

func TestPrepare_FailsClosed(t *testing.T) {
	for source, want := range map[string]string{
		`return {priority = 1, log = print, access = os.getenv("KEY") == "1" and print or nil}`:                          "has the phases [log] here",
		`return {priority = 1, log = print, access = print, check_schema = function(c) c.f = print return true end}`:     "only data",
		`return {priority = 1, log = print, access = print, check_schema = function() return nil, os.getenv("KEY") end}`: "configuration: [secret]",
	} {
		if _, err := testAPI().Prepare(custom(t, source, Access, Log)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", source, err, want)
		}
	}
}

func TestRun_SharesStateOnlyWithinARequest(t *testing.T) {
	p, err := testAPI().Prepare(custom(t, `local lib, count = require "apisix.plugins.lib", 0
		return {priority = 1, schema = {properties = {n = {default = 1}}},
			rewrite = function(conf, ctx) count, conf.n, ctx.from = count + 1, conf.n + 1, "rewrite" end,
			access = function(conf, ctx)
				return 200, {count, conf.n, ctx.from, ctx.inline, os.getenv "KEY", lib.env "OWN", not os.getenv "OWN", not lib.env "KEY", lib == require "lib", not loads}
			end}`, Rewrite, Access))
	if err != nil {
		t.Fatal(err)
	}
	functions := inline(t, Rewrite, `return function(conf, ctx) ctx.inline = "a" end`, `return function(conf, ctx) ctx.inline = ctx.inline .. "b" end`)
	for range 2 {
		response := newResponse()
		r := testAPI().Begin(newHost("GET /"), Scope{}, response)
		for _, phase := range []Phase{Rewrite, Access} {
			for _, plugin := range []*Plugin{functions, p} {
				if responded, err := r.Run(plugin, phase); err != nil || responded != (plugin == p && phase == Access) {
					t.Fatal(responded, err)
				}
			}
		}
		want := &Response{200, map[string][]string{"Content-Type": {"text/plain; charset=utf-8"}}, []byte(`[1,2,"rewrite","ab","correct-horse","lib-value",true,true,true,true]` + "\n")}
		if d := cmp.Diff(want, response); d != "" {
			t.Error(d)
		}
	}
}

func TestEnv_IsNotInErrorsOrLogs(t *testing.T) {
	for _, code := range []string{
		`error("key " .. key)`, `error(("x"):rep(2040) .. key)`, `ngx.req.set_header("a " .. key, 1)`, `return ngx[key]`,
		`print("a", key:sub(1, 4), key:sub(5), key) error(key)`, `print(("x"):rep(4090), key) error(key)`,
	} {
		p, err := testAPI().Prepare(custom(t, `return {priority = 1, access = function() local key = os.getenv "KEY" `+code+` end}`, Access))
		if err != nil {
			t.Fatal(err)
		}
		h := newHost("GET /")
		_, err = testAPI().Begin(h, Scope{}, newResponse()).Run(p, Access)
		if text := fmt.Sprint(err, h.logs); strings.Contains(text, testSecret[:4]) || !strings.Contains(text, "[secret]") {
			t.Errorf("%s: %s", code, text)
		}
	}
}
