package luaapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestScan(t *testing.T) {
	anyHeader := Facts{Sets: []string{"http_"}}
	for source, want := range map[string]Facts{
		`require "b" require("apisix.plugins.a") pcall(require, "c") require("cjson") require("resty.x") require("d" .. x) -- require "e"`: {Requires: []string{"a", "b", "c"}},
		`ngx.req.set_header("X-User", 1) core.request.set_header(ctx, "X-B", 1) ngx.req.clear_header "X-C"`:                                {Sets: []string{"http_x_b", "http_x_c", "http_x_user"}},
		`core.response.set_header("A", 1) ngx.header.b = 1 local args = 1 t.args = 2 print("set_uri", ngx.var.args)`:                       {},
		`ngx.req.set_header(name, "X-A")`:          anyHeader,
		`ngx.req.set_header(ctx, "X-A", 1)`:        anyHeader,
		`ngx.req.set_header("X-" .. name, 1)`:      anyHeader,
		`local set = ngx.req.set_header`:           anyHeader,
		`pcall(ngx.req["clear_header"], name)`:     anyHeader,
		`ngx.req.set_uri_args({})`:                 {Sets: []string{"args"}},
		`ngx.var.args = ""`:                        {Sets: []string{"args"}},
		`ngx.req.set_uri("/")`:                     {SetsPath: true},
		`ctx.var["upstream_uri"] = "/"`:            {Sets: []string{"args"}, SetsPath: true},
		`local read = ngx.req.read_body`:           {ReadsBody: true},
		`core.request.get_body()`:                  {ReadsBody: true},
		`return ctx.var.post_arg_a`:                {ReadsBody: true},
		`return ngx.var.request_body`:              {ReadsBody: true},
		`local request_body = 1 return "get_body"`: {},
	} {
		if d := cmp.Diff(want, Scan(source)); d != "" {
			t.Errorf("%s: %s", source, d)
		}
	}
}

func TestScanContext(t *testing.T) {
	for source, want := range map[string]ContextFields{
		`ctx.a = ctx.b == 1 or api_ctx["c d"]`:                     {"ctx.a=", "ctx.b", "ctx.c_d"},
		`ngx.ctx.a = ngx.ctx.api_ctx.b`:                            {"ctx.b", "ngx.ctx.a="},
		`ctx.a, ctx.b, c = f(ctx.d, e)`:                            {"ctx.a=", "ctx.b=", "ctx.d"},
		`return ctx.var.a, ctx.route_id, ctx[b], "ctx.c" -- ctx.d`: nil,
	} {
		if d := cmp.Diff(want, ScanContext(source)); d != "" {
			t.Errorf("%s: %s", source, d)
		}
	}
}

// A line that ends in a comment must get one warning with the comment's text, and the others none.
const lintSource = `local core = require("apisix.core")
local http, lib = require "resty.http", require "apisix.plugins.lib"
local redis = require "resty.redis" -- the module resty.redis is not available
local other = require "other" -- neither built in nor
local ok = pcall(require, "ffi") -- the module ffi
local req, match = ngx.req, ngx.re.match
local at = ngx.timer.at -- ngx.timer is not available
local api_key = "sk-4f9a8b7c6d" -- api_key looks like a key
local defaults = {token_header = "Authorization", token = "access_token", secret = os.getenv("S") or "changeme123"} -- secret looks like a key
local cache, count, _M = {}, 0, {}
local dict = ngx.shared.tokens
core.ctx.register_var("tenant", print)
function string.trim() end -- cannot set string.trim
function _M.access(conf, ctx)
	local debug, t = conf.debug, {}
	if debug then t.a, ctx.own, ngx.ctx.own, ngx.status, ngx.header.a, ctx.var.mine = 1, 1, 1, 200, 1, 1 end
	print(ctx.var.tenant, ctx.var.mine, ctx.var.http_x, ngx.var.uri, ctx.consumer.username, core.table.insert, table.unpack, dict:get("a"))
	print(ngx.var.ssl_cipher) -- the variable ssl_cipher
	print(ngx.ctx.api_ctx.var["remote_port"]) -- the variable remote_port
	print(ctx.consumer.labels) -- ctx.consumer.labels is not available
	print(ctx.upstream_conf) -- ctx.upstream_conf is not available
	ctx.consumer_name = "ann" -- cannot set ctx.consumer_name
	ngx.var.target = 1 -- cannot set ngx.var.target
	req.socket() -- ngx.req.socket is not available
	req.set_header("Host", "a") -- cannot change the header Host
	core.request.set_header(ctx, "X-Consumer-Username", "a") -- cannot change the header X-Consumer-Username
	for _ in io.lines("a") do end -- io is not available
	local client = http.new()
	client:request_uri("http://a")
	client:proxy_request() -- resty.http.proxy_request is not available
	dict:lpush("a", 1) -- lpush is not available
	match("a", [[^\d+ # digits]], "jox")
	match("a", "(?<!a)b") -- regular expression
	ngx.re.gsub("a", "(a)\\1", "") -- regular expression
	count = count + 1 -- a function changes count
	cache[1].a = 1 -- a function changes cache
	table.insert(cache, 1) -- a function changes cache
	seen = true -- a function changes seen
	repeat local load = 1 until load
end
return _M`

func TestLint(t *testing.T) {
	byLine := map[int][]string{}
	for _, w := range testAPI().Lint(Source{Name: "own", Text: lintSource, Env: []string{"S"}}, map[string]Source{"lib": {Name: "lib"}}) {
		byLine[w.Line] = append(byLine[w.Line], w.Message)
	}
	for i, line := range strings.Split(lintSource, "\n") {
		_, want, warns := strings.Cut(line, " -- ")
		if got := byLine[i+1]; warns != (len(got) > 0) || len(got) > 1 || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%s: got %q", line, got)
		}
	}
	if got := testAPI().Lint(Source{Text: `require "lib"`}, nil); len(got) != 1 || !strings.Contains(got[0].Message, "inline function") {
		t.Errorf("a require in an inline function: %v", got)
	}
}

func TestLint_ThePluginsTable(t *testing.T) {
	const head, tail = "local core, _M = require 'apisix.core', {priority = 1}\n", "\nreturn _M"
	for source, want := range map[string]string{
		head + "function _M.acess() end function _M.header_filter() end" + tail:    `2: muster never calls the plugin's acess (did you mean "access"?)`,
		head + "_M.headerFilter = function()\nend" + tail:                          `2: muster never calls the plugin's headerFilter (did you mean "header_filter"?)`,
		"local function f() end\nreturn {priority = 1, rewriite = f}":              `2: muster never calls the plugin's rewriite (did you mean "rewrite"?)`,
		head + "function _M:access(conf, ctx)\nend" + tail:                         "2: access is defined with a colon, so self gets its first argument, conf (write a dot in place of the colon)",
		head + "function _M.header_filter()\nngx.say(1) end" + tail:                "3: ngx.say fails in header_filter (its phases are [rewrite access])",
		head + "function _M.access(conf) core.request.header(conf.a) end" + tail:   "2: " + headerUsage + " ()",
		head + "function _M.access(...) core.request.header(...) end" + tail:       "",
		head + "function _M.success() end function _M.access() end" + tail:         "",
		head + "function _M.logs() end function _M.access() _M.logs() end" + tail:  "",
		head + "local c = {} function c:log() end function c.acess() end" + tail:   "",
		head + "function _M.log() return function() ngx.say(1) end end" + tail:     "",
		head + "function _M.log() end local function deny() ngx.say(1) end" + tail: "",
		"local _M = {} function _M:log() ngx.say() end _M.acess = print" + tail:    "", // a library
	} {
		var got []string
		for _, w := range testAPI().Lint(Source{Name: "own", Text: source}, nil) {
			got = append(got, fmt.Sprintf("%d: %s (%s)", w.Line, w.Message, w.Hint))
		}
		if strings.Join(got, "\n") != want {
			t.Errorf("%s:\ngot  %q\nwant %q", source, got, want)
		}
	}
}

func TestLint_AcceptsWhatRuns(t *testing.T) {
	for _, c := range nginxCases {
		for _, statements := range c.code() {
			if got := testAPI().Lint(Source{Text: functionSource(statements)}, nil); got != nil {
				t.Errorf("%s: %v", c.name, got)
			}
		}
	}
}
