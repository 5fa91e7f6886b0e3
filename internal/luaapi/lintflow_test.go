package luaapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/lua"
)

// lintLines returns the warnings about the statements of a custom plugin, one in each line.
func lintLines(statements string) string {
	var lines []string
	source := Source{Name: "own", Text: `local core, http = require("apisix.core"), require("resty.http") local conf, ctx = ... ` + statements}
	for _, w := range testAPI().Lint(source, nil) {
		lines = append(lines, fmt.Sprintf("%d: %s (%s)", w.Line, w.Message, w.Hint))
	}
	return strings.Join(lines, "\n")
}

// wantWarning checks that each source gets one warning with a text, or none for "".
func wantWarning(t *testing.T, cases map[string]string) {
	t.Helper()
	for source, want := range cases {
		if got := lintLines(source); (got == "") != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "\n") {
			t.Errorf("%s:\ngot  %q\nwant %q", source, got, want)
		}
	}
}

func TestLint_ComparisonsWithAnUnsetVariable(t *testing.T) {
	for statements, refused := range map[string]bool{
		`return h ~= os.getenv("T")`:                                                                       true,
		`return os.getenv "T" == ngx.var.http_t`:                                                           true,
		`local t = os.getenv("T") return function() local u = t return h ~= u end`:                         true,
		`local t local function f() return h ~= t end t = os.getenv("T")`:                                  true,
		`T = os.getenv("T") return h ~= T`:                                                                 true,
		`local c = {a = {t = os.getenv("T")}} local a = c.a return h ~= a.t`:                               true,
		`local M = {} function M:f() return h ~= self.t end M.t = os.getenv("T")`:                          true,
		`local c = {a = os.getenv("T")} return h ~= c[ngx.var.host]`:                                       true,
		`local function a(conf) conf.t = os.getenv("T") end local function b(conf) return h ~= conf.t end`: true,
		`local function a(ctx) ctx.t = os.getenv("T") end return h ~= ngx.ctx.api_ctx.t`:                   true,
		`local get = os.getenv return h ~= get("T")`:                                                       true,
		`local get get = require("os").getenv return h ~= get("T")`:                                        true,
		`local o = {get = os.getenv} return h ~= o.get("T")`:                                               true,
		`local ok, t = pcall(os.getenv, "T") return h ~= t`:                                                true,
		`local NAME = "T" return h ~= os.getenv(NAME)`:                                                     true,
		`local function t() return os.getenv("T") end return h ~= t()`:                                     true,
		`local function same(a, b) return a == b end return same(h, os.getenv("T"))`:                       true,
		`return tostring(h) ~= tostring(os.getenv("T"))`:                                                   true,
		`return h ~= (h.t or os.getenv("T"))`:                                                              true,
		`return h ~= (os.getenv("T") or nil)`:                                                              true,
		`local t = os.getenv("T") print(t or "none") return h ~= t`:                                        true,
		`local t = os.getenv("T") return t == "" or h ~= t`:                                                true,
		`local t, u = os.getenv("T"), os.getenv("T") if not u then return end return h ~= t`:               true,
		`local w = "" local function f() return w ~= os.getenv("T") end w = h`:                             true,
		`return h ~= (os.getenv("T") or "none")`:                                                           false,
		`return h ~= (os.getenv("SET") or os.getenv("T"))`:                                                 false,
		`return tonumber(os.getenv("T")) == -1 or os.getenv("T") == ngx.null`:                              false,
		`return h ~= assert(os.getenv("T"))`:                                                               false,
		`return h ~= "Bearer " .. os.getenv("T")`:                                                          false,
		`local ON = "1" return os.getenv("T") == "1" or os.getenv("T") == ON`:                              false,
		`local t = os.getenv("T") return not t or h ~= t`:                                                  false,
		`local t = os.getenv("T") return t == nil or h ~= t`:                                               false,
		`local t = os.getenv("T") if t then return h ~= t end`:                                             false,
		`local t = os.getenv("T") return type(t) ~= "string" or h ~= t`:                                    false,
		`local t = os.getenv("T") t = t or "none" return h ~= t`:                                           false,
		`local t = os.getenv("T") return (t or "") == "" or h ~= t`:                                        false,
		`return os.getenv("T") and h == os.getenv("T")`:                                                    false,
		`local function no(s) return s == nil end local t = os.getenv("T") return no(t) or h ~= t`:         false,
		`local c = {t = os.getenv("T")} return h.t ~= h.u`:                                                 false,
		`local function log(s) print(s) end log(os.getenv("T")) log(h) return h ~= ngx.var.host`:           false,
		`local t = os.getenv("T") do local t = ngx.var.host return h ~= t end`:                             false,
	} {
		var comparisons, warnings int
		for _, w := range testAPI().Lint(Source{Name: "own", Text: "local h = ...\n" + statements, Env: []string{"SET"}}, nil) {
			if w.Line != 2 || !strings.Contains(w.Message, `os.getenv("T")`) {
				continue
			}
			warnings++
			if w.Unset != nil {
				comparisons++
			}
		}
		if (comparisons > 0) != refused || warnings == 0 {
			t.Errorf("%s: %d warnings, %d about comparisons", statements, warnings, comparisons)
		}
	}
}

func TestLint_FollowsNamesIntoGetenv(t *testing.T) {
	const source = `local function env(name) return os.getenv(name) end return ngx.var.http_t ~= env("T"), env("SET")`
	for want, env := range map[string][]string{"the code has no env": nil, `os.getenv("T") is always nil`: {"SET"}, "[]": {"SET", "T"}} {
		if got := testAPI().Lint(Source{Name: "own", Text: source, Env: env}, nil); len(got) > 1 || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("with %v: got %v, want %q", env, got, want)
		}
	}
}

func TestLint_ALibraryHasItsOwnEnv(t *testing.T) {
	libraries := map[string]Source{"lib": {Name: "lib", Env: []string{"B"}, Text: `local M = {a = os.getenv("A"), b = os.getenv("B")}
		function M.same(x, y) return x == y end
		function M.own(x) return x == os.getenv("C") end
		return M`}}
	for statement, want := range map[string]string{
		`return h == lib.b`:                  "",
		`return lib.same(h, os.getenv("A"))`: "",
		`return lib.own(h)`:                  "", // the library's own warning
		`return h == lib.a`:                  `2: os.getenv("A") in line 1 of lib is always nil, because the env of lib lacks that name, so this comparison`,
		`return lib.same(h, os.getenv("B"))`: `2: os.getenv("B") is always nil, because the env of own lacks that name, so the comparison in line 2 of lib`,
	} {
		got := ""
		if all := testAPI().Lint(Source{Name: "own", Text: "local lib, h = require('lib'), ...\n" + statement, Env: []string{"A"}}, libraries); len(all) > 0 {
			got = fmt.Sprintf("%d: %s", all[0].Line, all[0].Message)
		}
		if (got == "") != (want == "") || !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", statement, got, want)
		}
	}
}

func TestLint_Caches(t *testing.T) {
	const cache, note, change, lost = "local cache = core.lrucache.new({ttl = 9})\n", "1: core.lrucache keeps copies", "2: this changes a copy", "2: the cached value is or holds"
	wantWarning(t, map[string]string{
		cache + `local function f(url) local r = http.new():request_uri(url) return core.json.decode(r.body).token end print(cache("k", 1, f, conf.url))`: "",
		cache + `local function f() local t = {} t[1] = ("a"):upper() return t end return core.lrucache.plugin_ctx(cache, ctx, nil, f)[1]`:                "",
		cache + `local t = core.table.clone(cache("k", 1, function() return {} end)) t.n = 1`:                                                             "",
		cache + `return cache("k", 1, conf.create)`:                                                              note,
		cache + `conf.f(cache("k", 1, function() return {} end))`:                                                note,
		cache + `return {cache = cache}`:                                                                         note,
		cache + `local t = cache("k", 1, function() return {n = 0} end) t.n = t.n + 1`:                           change,
		cache + `local function get() return cache("k", 1, function() return {} end) end get().a.b = 1`:          change,
		cache + `local t = cache("k", 1, function() return {} end) table.insert(t.list, 1)`:                      change,
		cache + `return cache("k", 1, function() return http.new() end)`:                                         lost,
		cache + `return cache("k", 1, function() return setmetatable({}, {}) end)`:                               lost,
		cache + `return core.lrucache.global("k", 1, function() local t = {} t.f = function() end return t end)`: lost,
	})
}

func TestLint_Globals(t *testing.T) {
	wantWarning(t, map[string]string{
		"local tenant = 1\nreturn tenat == 'banned', tenat": `2: the global tenat is never assigned, so it is always nil (did you mean "tenant"?)`,
		`return tostirng(1)`:                                          `did you mean "tostring"?`,
		`do local user = 1 end return user`:                           "not in scope here",
		`local t = {} function t.f() return self end`:                 "the global self",
		`local t = {} function t:f() return self end`:                 "",
		`local function f() return g(), n end function g() end n = 1`: "",
		`return unpack, select, _VERSION`:                             "",
	})
}

func TestLint_NamesWhatFailsOrDiffers(t *testing.T) {
	wantWarning(t, map[string]string{
		`assert(http.new()):proxy_request()`:                                        "resty.http.proxy_request is not available",
		`local c c = http.new() c:proxy_request()`:                                  "resty.http.proxy_request is not available",
		`local behind = "(?<!a)" local re = behind .. "b" ngx.re.find("", re)`:      "regular expression",
		`local M = {re = "(?=a)"} ngx.re.find("", M.re)`:                            "regular expression",
		`for _, re in ipairs({"a", "(?=a)"}) do ngx.re.gsub("", re, "") end`:        "regular expression",
		`local re = "(a" re = re .. ")" ngx.re.find("", re)`:                        "",
		`local n = 2 ngx.re.find("", "a{" .. n .. "}" .. "(" .. conf.a)`:            "",
		`return ctx.external_user`:                                                  "do not set ctx.external_user",
		`print(ctx.external_user) ctx.external_user = 1`:                            "",
		`return ctx.jwt_auth_payload`:                                               "",
		`core.json.encode(ctx, true)`:                                               "sees only the fields of ctx that code has set",
		`for _ in pairs(ngx.ctx.api_ctx) do end`:                                    "pairs sees only the fields of ctx",
		`core.json.delay_encode(ctx.var)`:                                           "no fields of ctx.var",
		`core.json.encode(ctx.consumer)`:                                            "sees only username",
		`local ctx = {} core.json.encode(ctx) core.json.encode(ngx.ctx)`:            "",
		`ctx.consumer.username = "a"`:                                               "cannot set ctx.consumer.username",
		`print(ctx.var.user) ctx.var.user = 1`:                                      "",
		`print(ngx.var.user) ctx.var.user = 1`:                                      "the variable user",
		`return ngx.var.upstream_uri, ctx.var.upstream_uri`:                         "",
		`core.ctx.register_var("host", print)`:                                      "cannot replace the variable host",
		`ngx.header.Connection = "a" core.response.set_header("Keep-Alive", "a")`:   "",
		`ngx.header.content_length = 1 ngx.header["Transfer-Encoding"] = nil`:       "",
		`ngx.header.transfer_encoding = "chunked"`:                                  "cannot change the header transfer_encoding",
		`core.response.set_header({["X-Muster-A"] = 1})`:                            "cannot change the header X-Muster-A",
		`local name = "Upgrade" core.request.set_header(ctx, name, "a")`:            "cannot change the header Upgrade",
		`ngx.req.set_uri("/", true)`:                                                "a jump to another route",
		`ngx.req.set_uri("/", false)`:                                               "",
		`ngx.re.match("", "a", "jo", nil, {})`:                                      "a table for the result",
		`ngx.escape_uri("", 3)`:                                                     "another type",
		`os.date("!%Y %%j %U")`:                                                     "%U in os.date",
		`local o = {method = "GET", proxy_opts = {}} http.new():request_uri("", o)`: "the option proxy_opts",
		`ngx.exit(ngx.OK)`:                                                          "without an answer",
		`http.new():connect({})`:                                                    "opens no connection",
		`ngx.say(1) ngx.exit(0)`:                                                    "",
	})
	got := testAPI().Lint(Source{Text: `return function(_, c) ngx.say(c.picked_server) end`, Phase: Log}, nil)
	if text := fmt.Sprint(got); !strings.Contains(text, "ngx.say fails in log") || !strings.Contains(text, "ctx.picked_server") {
		t.Errorf("an inline function in log: %s", text)
	}
}

// Each source is as large as one can be, and uses one thing in all its statements.
func TestLint_TakesLinearTime(t *testing.T) {
	for head, statement := range map[string]string{
		`local a = "aa" `: `local a = a .. a `,
		`local t = {` + strings.Repeat(`"(?=a)",`, 3000) + `} `: `for _, r in ipairs(t) do ngx.re.find("", r) end `,
		`local t = {a = os.getenv("A")} `:                       `t = {a = t, b = t.a == t.b} `,
		`local function f(x) return x end `:                     `f({a = f}).a(f) `,
		`local n = "` + strings.Repeat("%U", 9000) + `" `:       `os.date(n) `,
		`local a = ngx.arg `:                                    `a[1], a[1] = a[a[1]], 1 `,
	} {
		source := Source{Name: "own", Text: head + strings.Repeat("do "+statement+"end ", (lua.MaxSource-len(head))/(len(statement)+7))}
		if _, err := lua.Parse("", source.Text); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		testAPI().Lint(source, nil)
		ScanParts(source)
		if time.Since(start) > 5*time.Second {
			t.Errorf("%s took %s", statement, time.Since(start))
		}
	}
}

func TestLint_NamesValuesThatDifferFromAPISIX(t *testing.T) {
	const appended = "X-Forwarded-For ends in the connection's address"
	wantWarning(t, map[string]string{
		`return ngx.var.http_x_forwarded_for`:                             appended,
		`return ngx.req.get_headers()["X-Forwarded-For"]`:                 appended,
		`return core.request.header(ctx, "x-forwarded-for")`:              appended,
		`core.request.set_header(ctx, "X-Forwarded-For", "1.2.3.4")`:      "",
		`core.response.set_header(ctx, "A", "1")`:                         "takes no ctx",
		`ngx.req.set_body_data("{}")`:                                     "fails for a request without a body",
		`if core.request.get_body() then ngx.req.set_body_data("{}") end`: "",
		`return ngx.re.find(ctx.var.request_uri, "a$")`:                   "",
	})
}
