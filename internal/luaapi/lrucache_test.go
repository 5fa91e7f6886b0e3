package luaapi

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/lua"
)

// cachePrelude has make, which counts its calls in all requests.
const cachePrelude = prelude + `local lru = require("apisix.core").lrucache local function make() return (ngx.shared.made:incr("n", 1, 0)) end `

// cacheUse is a request to a route with a plugin. Its zero value is the plugin p on the route r1.
type cacheUse struct {
	name, route, consumer, conf, env, query string
	scope                                   Scope
	// after is the time since the request before.
	after        time.Duration
	inline       bool
	access, want string
}

// serveCached compiles the code anew, as a data plane may. The handler is access, or else the use's own.
func serveCached(t *testing.T, a *API, now time.Time, top, access string, u cacheUse) (string, *fakeHost) {
	t.Helper()
	c := Code{Name: cmp.Or(u.name, "p"), Phases: []Phase{Access}, CodeVersion: "env " + u.env, Version: "env " + u.env + " conf " + u.conf}
	handler := "function(conf, ctx) " + cmp.Or(u.access, access) + " end"
	if u.inline {
		for range 2 {
			c.Functions = append(c.Functions, compile(t, "functions[0]", cachePrelude+top+" return "+handler))
		}
	} else {
		c.Modules = map[string]Module{
			c.Name: {Chunk: compile(t, c.Name, cachePrelude+top+" return {priority = 1, access = "+handler+"}")},
			"lib":  {Chunk: compile(t, "lib", cachePrelude+`local function new() return lru.new() end return {new = new, own = new()}`)},
		}
	}
	p, err := a.Prepare(c)
	if err != nil {
		t.Fatal(err)
	}
	h, response := newHost("GET /?"+u.query), newResponse()
	h.now, h.RouteID, h.Consumer = now, cmp.Or(u.route, "r1"), u.consumer
	if _, err := a.Begin(h, u.scope, response).Run(p, Access); err != nil {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(string(response.Body)), " "), h
}

func TestCaches_BetweenRequests(t *testing.T) {
	const (
		plain  = `local cache = lru.new() `
		get    = `show(cache("k", 1, make))`
		byKeys = `for key in ngx.var.args:gmatch("%w") do show(cache(key, 1, make)) end`
		flaky  = `show(cache("k", 1, function() local n = make() if ngx.var.args == "raise" then error("down") elseif ngx.var.args then return nil, n end return n end))`
	)
	type uses = []cacheUse
	for name, c := range map[string]struct {
		top, access string
		uses        uses
	}{
		"routes and configurations share a plugin's cache": {plain, get, uses{{want: "1"}, {route: "r2", conf: "b", want: "1"}}},
		"scopes":               {plain, get, uses{{want: "1"}, {scope: Scope{Owner: "o"}, access: "make() " + get, want: "2"}, {scope: Scope{Namespace: "n"}, access: "make() make() " + get, want: "3"}}},
		"a change of the code": {plain, get, uses{{want: "1"}, {env: "b", want: "2"}, {name: "q", want: "3"}}},
		"versions":             {plain, `show(cache("k", ngx.var.args, make))`, uses{{want: "1"}, {query: "a", want: "2"}, {query: "a", want: "2"}, {want: "3"}}},
		"types of keys":        {plain, `for _, key in ipairs({1, "1", true, "true", 0, -0}) do show(cache(key, nil, make)) end`, uses{{want: "1 2 3 4 5 5"}, {want: "1 2 3 4 5 5"}}},
		"ttl":                  {`local cache = lru.new({ttl = 10})`, get, uses{{want: "1"}, {after: 9 * time.Second, want: "1"}, {after: time.Second, want: "2"}}},
		"default ttl":          {plain, get, uses{{want: "1"}, {after: 59 * time.Minute, want: "1"}, {after: time.Minute, want: "2"}}},
		"type plugin": {`local cache = lru.new({type = "plugin"})`, byKeys, uses{
			{query: "abcdefghi", want: "1 2 3 4 5 6 7 8 9"}, {query: "ba", want: "2 10"}, {after: 5 * time.Minute, query: "b", want: "11"},
		}},
		"count":              {`local cache = lru.new({count = 2})`, byKeys, uses{{query: "abac", want: "1 2 1 3"}, {query: "cab", want: "3 1 4"}}},
		"count in a request": {"", `local cache = lru.new({count = 2}) ` + byKeys, uses{{query: "abacab", want: "1 2 1 3 1 4"}}},
		"failures":           {`local cache = lru.new({neg_ttl = 5})`, flaky, uses{{query: "fail", want: "nil 1"}, {want: "2"}}},
		"neg_ttl":            {`local cache = lru.new({neg_ttl = 5, neg_count = 1})`, flaky, uses{{query: "fail", want: "nil 1"}, {want: "nil 1"}, {after: 5 * time.Second, want: "2"}}},
		"invalid_stale":      {`local cache = lru.new({ttl = 1, invalid_stale = true})`, flaky, uses{{want: "1"}, {after: time.Second, query: "fail", want: "nil 2"}}},
		"refresh_stale": {`local cache = lru.new({ttl = 1, invalid_stale = true, refresh_stale = true})`, flaky, uses{
			{want: "1"}, {after: time.Second, query: "fail", want: "1"}, {query: "raise", want: "1"}, {want: "4"}, {want: "4"},
		}},
		"one helper, one line": {`local lib = require "lib" local all = {lib.new(), lib.new(), lib.own, lru.new(), lru.new()}`,
			`for _, cache in ipairs(all) do ` + get + ` end`, uses{{want: "1 2 3 4 5"}, {want: "1 2 3 4 5"}}},
		"a library that a handler requires": {"", `local cache = require("lib").own ` + get, uses{{want: "1"}, {want: "1"}}},
		"made in a handler":                 {"", plain + get + get, uses{{want: "1 1"}, {want: "2 2"}, {inline: true, want: "3 3 4 4"}, {inline: true, want: "5 5 6 6"}}},
		"inline functions": {plain, get, uses{
			{inline: true, want: "1 2"}, {inline: true, want: "1 2"}, {inline: true, route: "r2", want: "3 4"}, {inline: true, conf: "b", want: "5 6"},
		}},
		"global": {"", `show(lru.global("k", 1, make))`, uses{{want: "1"}, {route: "r2", conf: "b", want: "1"}, {env: "b", want: "2"}}},
		"plugin_ctx": {plain, `show(lru.plugin_ctx(cache, ctx, ngx.var.args, make))`, uses{
			{want: "1"}, {route: "r2", want: "2"}, {conf: "b", want: "3"}, {consumer: "ann", want: "4"}, {query: "extra", want: "5"}, {route: "r2", want: "2"},
		}},
		"plugin_ctx with another ctx": {plain, `show(lru.plugin_ctx(cache, {conf_type = "tenant", conf_id = ngx.var.arg_id, conf_version = ngx.var.arg_v}, nil, make))`, uses{
			{query: "id=a", want: "1"}, {query: "id=b", want: "2"}, {query: "id=a", want: "1"}, {query: "id=a&v=2", want: "3"},
		}},
		"conf as the key":      {plain, `show(cache(conf, nil, make))`, uses{{want: "1"}, {want: "1"}, {route: "r2", want: "2"}, {conf: "b", want: "3"}}},
		"tostring as the key":  {plain, `show(cache(tostring(conf), nil, make), cache("k", ("%p"):format(conf), make))`, uses{{want: "1 2"}, {route: "r2", want: "3 4"}}},
		"a digest of tostring": {plain, `show(cache(ngx.md5(tostring(conf)), nil, make))`, uses{{want: "1"}, {route: "r2", want: "2"}, {want: "1"}}},
		"tostring of a table":  {plain, `show(cache(ngx.md5(tostring({})), nil, make))`, uses{{want: "1"}, {want: "2"}}},
		"conf_id": {plain, `show(ctx.conf_type, ctx.conf_id, cache("k", ctx.conf_version, make))`, uses{
			{want: `"route" "r1" 1`}, {consumer: "ann", want: `"route&consumer" "r1&ann" 2`}, {consumer: "bob", want: `"route&consumer" "r1&bob" 3`},
		}},
		"conf_version":          {plain, `show(cache("k", ctx.conf_version, make))`, uses{{want: "1"}, {want: "1"}, {route: "r2", want: "2"}}},
		"a table as the key":    {plain + "local key = {}", `show(cache(key, nil, make), cache(key, nil, make), cache({}, nil, make))`, uses{{want: "1 1 2"}, {want: "3 3 4"}}},
		"ngx.shared is another": {plain, get + ` show(ngx.shared[""]:get_keys()) ngx.shared[""]:flush_all()`, uses{{want: "1 {}"}, {want: "1 {}"}}},
		"copies": {plain + `local function get() return cache("k", 1, function() return {inner = {n = make()}} end) end`,
			`get().inner.n = get().inner.n + 10 show(get() == get(), get().inner.n)`, uses{{want: "true 11"}, {want: "true 11"}, {want: "true 11"}}},
		"JSON": {plain + `local json = require "cjson"`, `ngx.say(json.encode(cache("k", 1, function() return {make(), json.decode('{"z":[],"a":null}'), json.empty_array, false} end)))`,
			uses{{want: `[1,{"z":[],"a":null},[],false]`}, {want: `[1,{"z":[],"a":null},[],false]`}}},
	} {
		t.Run(name, func(t *testing.T) {
			a, now := New(), newHost("GET /").now
			for i, u := range c.uses {
				now = now.Add(u.after)
				if got, _ := serveCached(t, a, now, c.top, c.access, u); got != u.want {
					t.Errorf("request %d: got %s, want %s", i+1, got, u.want)
				}
			}
		})
	}
}

func TestCaches_KeepOnlyPlainData(t *testing.T) {
	for value, c := range map[string]struct{ lasts, logs bool }{
		`false`: {lasts: true}, `("x"):rep(2^20)`: {lasts: true},
		`(function() local t = {} for i = 1, 60 do t = {t, t} end return t end)()`: {lasts: true},
		`print`: {}, `{{print}}`: {}, `setmetatable({}, {})`: {}, `{[{}] = 1}`: {}, `{[print] = 1}`: {}, `ngx.shared.d`: {}, `ngx.req.get_headers()`: {},
		`(function() local t = {} t[1] = {t} return t end)()`:                    {},
		`(function() local t = {} for i = 1, 300 do t = {t} end return t end)()`: {},
		`("x"):rep(2^20 + 1)`: {logs: true},
		`(function() local t = {} for i = 1, 1e5 do t[i] = i end return t end)()`: {logs: true},
	} {
		a, want := New(), map[bool]string{true: "true 1", false: "true 2"}[c.lasts]
		access := `local function get() return cache("k", 1, function() make() return ` + value + ` end) end show(get() == get(), (ngx.shared.made:get("n")))`
		serveCached(t, a, time.Unix(1, 0), "local cache = lru.new()", access, cacheUse{})
		if got, h := serveCached(t, a, time.Unix(1, 0), "local cache = lru.new()", access, cacheUse{}); got != want || (h.logs != nil) != c.logs {
			t.Errorf("%s: got %s and the log %q, want %s", value, got, h.logs, want)
		}
	}
}

func TestCaches_StayWithinTheStore(t *testing.T) {
	a, now, other := New(), time.Unix(1, 0), cacheUse{scope: Scope{Owner: "other"}}
	const top, get = `local cache = lru.new()`, `show(cache("k", 1, make))`
	serveCached(t, a, now, top, get, other)
	for i := range 40 {
		serveCached(t, a, now, top, `cache("k", 1, string.rep, "x", 2^19)`, cacheUse{env: fmt.Sprint(i)})
	}
	own := a.shared.scopes[Scope{}]
	if a.shared.bytes > maxShared || len(own.caches) != own.entries.Len() || len(own.caches) < 28 {
		t.Errorf("the store has %d bytes, %d caches and %d entries", a.shared.bytes, len(own.caches), own.entries.Len())
	}
	if got, _ := serveCached(t, a, now, top, get, other); got != "1" {
		t.Errorf("the other owner has lost its entry: %s", got)
	}
}

func TestCaches_ServeConcurrentRequestsAtAFixedCost(t *testing.T) {
	steps := func(size int) int {
		a := New()
		p, err := a.Prepare(Code{Phases: []Phase{Access}, Functions: []*lua.Chunk{compile(t, "f", fmt.Sprintf(`local cache = require("apisix.core").lrucache.new()
			local function list() local t = {seen = {}} for i = 1, %d do t[i] = {i} end return t end
			return function() local t = cache("k", 1, list) table.insert(t.seen, t[1][1]) assert(#t.seen == 1) end`, size))}})
		if err != nil {
			t.Fatal(err)
		}
		run := func() int {
			r := a.Begin(newHost("GET /"), Scope{}, newResponse())
			if _, err := r.Run(p, Access); err != nil {
				t.Error(err)
			}
			return RequestSteps - r.s.Steps
		}
		var requests sync.WaitGroup
		for range 20 {
			requests.Go(func() { run() })
		}
		requests.Wait()
		return run()
	}
	if small, large := steps(5), steps(2000); small != large {
		t.Errorf("a hit takes %d steps with 5 items, and %d with 2,000", small, large)
	}
}
