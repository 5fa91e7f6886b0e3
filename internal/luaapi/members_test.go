package luaapi

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/google/go-cmp/cmp"
)

// The expected values follow APISIX's core modules, OpenResty's cjson, and the test vectors of the RFCs.
func TestMembers(t *testing.T) {
	for _, c := range []struct{ code, want string }{
		{`local h = core.request.header show(h(ctx, "x-a"), h(ctx, "X_A"), h(nil, "x_b"), h(ctx, "x-b"), h(ctx, "Host"), core.request.headers(ctx)["X-A"], ctx.headers.host)`,
			`"1" "1" "3" nil "example.com" {1="1",2="2"} "example.com"`},
		{`core.request.set_header(ctx, "X-A", "n") core.request.add_header(ctx, "X-A", 2) core.request.set_header("X-C", "old style") show(ctx.var.http_x_a, ctx.var["http_X-C"])`, `"n, 2" "old style"`},
		{`ngx.req.set_header("X-B", "own") show(ngx.req.get_headers().x_b) ngx.req.set_header("x_c", 1) ngx.req.clear_header("x-c") show(ngx.var.http_x_c)`, "\"own\"\n\"1\""},
		{`local q = core.request show(q.get_method(), q.get_scheme(ctx), q.get_host(ctx), q.get_port(ctx), q.get_http_version(), q.get_ip(ctx), q.get_remote_client_ip(ctx))`,
			`"POST" "http" "example.com" 9080 1.1 "127.0.0.1" "127.0.0.1"`},
		{`show(ctx.var.arg_q, ctx.var.arg_Q, ctx.var.arg_flag, ctx.var.cookie_c, ctx.var.post_arg_a, ctx.var.method, core.request.get_post_args(ctx))`, `"a b" nil true "2" "1" "POST" {a="1"}`},
		{`core.request.set_uri_args(ctx, {z = 1}) show(core.request.get_uri_args(ctx))`, `{z="1"}`},
		{`local q = core.request q.get_uri_args(ctx).q = nil q.get_uri_args(ctx).flag = nil q.get_uri_args().a = 1 q.set_uri_args(ctx, q.get_uri_args(ctx))
			show(ctx.var.args, q.get_uri_args(ctx))`, `"a=1" {a="1"}`},
		{`show(fails(core.log.debug, {}), fails(core.log.notice, {}), fails(core.log.warn, {}))`, `false false true`},
		{`ctx.var.upstream_uri = "/x y?b=1" show(ctx.var.request_uri, ctx.var.upstream_uri, ngx.var.upstream_uri)`, `"/x y?b=1" "/x y?b=1" "/x y?b=1"`},
		{`show(core.request.get_body()) show(core.request.get_body(2))`, "\"a=1\"\nnil \"request size 3 is greater than the maximum size 2 allowed\""},
		{`local v, err = core.request.get_json_request_body_table() show(v, err.message:sub(1, 33)) ngx.req.set_body_data('{"a":1}') show(core.request.get_json_request_body_table())`,
			"nil \"could not parse JSON request body\"\n{a=1}"},
		{`return 403, {message = "a/b"}`, `{"message":"a/b"}`},
		{`core.response.say("a", {1}) core.response.exit(200, "b", nil, 1) ngx.say("no")`, "a[1]\nb1"},
		{`core.response.set_header("A", 1, "B", 2) core.response.add_header({A = 3}) core.response.set_header("B") show(ngx.header.a, ngx.header.b) show(fails(core.response.set_header, "C", 1))`,
			"{1=\"1\",2=\"3\"}\ntrue"},
		{`ctx.token = "secret" core.response.set_header(ctx, "A", "text/plain") core.response.set_header("B", 1, "a/b") show(ngx.header.token, ngx.header.a, ngx.header.b)`, `nil nil "1"`},
		{`ngx.header.etag = "x" core.response.clear_header_as_body_modified() show(ngx.header.etag)`, `nil`},
		{`ctx.mine = 1 show(ctx.mine, ctx.other, ngx.ctx.api_ctx == ctx, ctx.route_id, ctx.service_id, ctx.matched_route.value.name, ctx.matched_route.value.service_id, ctx.conf_id)`,
			`1 nil true "r1" nil "orders" nil "r1&ann"`},
		{`show(ctx.consumer_name, ctx.consumer.username, ctx.consumer.custom_id, ctx.var.consumer_name)`, `"ann" "ann" nil "ann"`},
		{`ctx.external_user = {id = 1} ctx.var.own = 1 ctx.var.unset = nil ctx.var.http_x_a = nil show(ctx.external_user, ctx.var.own, ctx.var.unset, ctx.var.http_x_b)`, `{id=1} 1 nil "3"`},
		{`local n = 0 local function count(c) n = n + 1 return c.route_id .. n end core.ctx.register_var("a", count) core.ctx.register_var("b", count, {no_cacheable = true})
			show(ctx.var.a, ctx.var.a, ctx.var.b, ctx.var.b)`, `"r11" "r11" "r12" "r13"`},
		{`local j = require "cjson" show(j.encode({j.empty_array, setmetatable({}, j.array_mt), setmetatable({}, j.empty_array_mt), {}, j.decode("[]"), "/"}))
			j.encode_empty_table_as_object(false) show(j.encode({}))`, "\"[[],[],[],{},[],\"/\"]\"\n\"[]\""},
		{`show(core.json.encode(core.json.decode('{"z":1,"a":{"y":[],"b":null}}')), core.json.decode('{"a":null}', {null_as_nil = true}), (core.json.decode("{")), (core.json.encode(print)))`,
			`"{"z":1,"a":{"y":[],"b":null}}" {}`},
		{`show(core.json.decode([["\ud83dx\ude00\ud83d\u0041"]]), core.json.decode('{"a" 1}'))`,
			`"\239\191\189x\239\191\189\239\191\189A" nil "inline:1: invalid JSON: expected a colon at character 6"`},
		{`show(core.json.encode({print}, true):sub(1, 10), tostring(core.json.delay_encode({a = 1})))`, `"["function" "{"a":1}"`},
		{`local t, n = core.table, {1} local a = {n, n, k = {}} a.k.up = a local b = t.deepcopy(a) show(b[1] == b[2], b[1] == n, b.k.up == b, t.clone(a)[1] == n, t.nkeys(a), t.isarray(a), t.isarray(n), t.isempty(n))
			t.insert_tail(n, 2, 3) t.insert(n, 4) show(n, t.array_find(n, 3), t.array_find(n, 9), t.try_read_attr(a, 1, 2), t.try_read_attr(a, "x", "y")) require("table.clear")(n) show(n, table.new(1, 1), table.none)`,
			"true false true true 3 false true false\n{1=1,2=2,3=3,4=4} 3 nil 2\n{} {}"},
		{`local s = core.string show(s.has_prefix("ab", "a"), s.has_suffix("ab", "a"), s.rfind_char("a.b.c", "."), s.rfind_char("a.b.c", ".", 3), s.upper("a"), s.find("a.b", "."))`, `true false 4 2 "A" 2 2`},
		{`local n, cache = 0, core.lrucache.new({ttl = 1}) local function make(by) n = n + by return n end
			show(cache("k", 1, make, 1), cache("k", 1, make, 1), cache("k", 2, make, 1), core.lrucache.plugin_ctx(cache, ctx, nil, make, 10), core.lrucache.global("k", nil, make, 100), core.lrucache.global("k", nil, make, 100))`,
			`1 1 2 12 112 112`},
		{`local schema = {type = "object", required = {}, properties = {a = {type = "integer", default = 1}, list = {type = "array", default = {}, items = {properties = {b = {default = 2}}}},
			required = {"a"}, p = {type = "string", pattern = "^a+$"}}, ["if"] = {properties = {a = {const = 1}}}, ["then"] = {properties = {c = {default = 3}}}}
			for _, v in ipairs({{}, {a = 2, list = {{}}}, {a = 2, list = {}}, {a = 1.5}, {p = "b"}}) do local ok, err = core.schema.check(schema, v) show(ok, err or v) end`,
			"true {a=1,c=3,list={}}\ntrue {a=2,list={1={b=2}}}\ntrue {a=2,list={}}\nfalse \"at '/a': got number, want integer\"\nfalse \"at '/p': 'b' does not match pattern '^a+$'\""},
		{`local d = require("resty.sha256"):new() d:update("x") d:reset() d:update("a") d:update("bc") show(require("resty.string").to_hex(d:final()))`,
			`"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"`},
		{`local hmac = require "resty.hmac" local h = hmac:new("Jefe", hmac.ALGOS.SHA256) h:update("what do ya want ") show(h:final("for nothing?", true))`,
			`"5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"`},
		{`local unused = require "resty.redis" own = 1 show(own, undefined, os.getenv("HOME"), require("os") == os, require("bit").band(3, 5), math.random(1, 1))`, `1 nil nil true 1 1`},
	} {
		h := newHost("POST /a?q=a+b&flag", "X-A: 1", "X-A: 2", "X_B: 3", "Cookie: c=1; c=2", "Content-Type: application/x-www-form-urlencoded")
		h.body, h.Consumer = []byte("a=1"), "ann"
		if got, err := runIn(t, testAPI(), h, Scope{}, Access, c.code); got != c.want || err != nil {
			t.Errorf("%s\n got %s (%v)\nwant %s", c.code, got, err, c.want)
		}
	}
}

func TestOutbound(t *testing.T) {
	h := newHost("GET /", "Connection: close", "X-Muster-Client: 1", "X-A: 1")
	h.reply = &Response{201, map[string][]string{"X-B": {"2"}, "Connection": {"close"}, "X-Envoy-Upstream": {"1"}}, []byte("hello")}
	got, err := runIn(t, testAPI(), h, Scope{}, Access, `local c = require("resty.http").new() c:set_timeouts(100, 200, 300)
		local res = c:request_uri("https://auth.test:1/a?old", {method = "post", path = "@b c", query = {x = "1 2"}, headers = ngx.req.get_headers(), body = {"a", "b"}, ssl_verify = false})
		show(res.status, res.body, res.headers, res.headers["x-b"]) c:request_uri("http://auth.test?a=1") show(c:request_uri("file:///etc/passwd"))`)
	if want := "201 \"hello\" {X-B=\"2\"} \"2\"\nnil \"bad uri: file:///etc/passwd\""; got != want || err != nil {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
	if d := cmp.Diff([]Outbound{
		{"POST", "https://auth.test:1/@b%20c?x=1%202", map[string][]string{"Host": {"example.com"}, "X-A": {"1"}}, []byte("ab"), 600 * time.Millisecond, false, nil},
		{"GET", "http://auth.test/?a=1", map[string][]string{}, nil, 600 * time.Millisecond, true, nil},
	}, h.fetched); d != "" {
		t.Error(d)
	}
	if got, _ := runIn(t, testAPI(), newHost("GET /"), Scope{}, Access, `show(require("resty.http").new():request_uri("http://auth.test"))`); got != `nil "connection refused"` {
		t.Errorf("a failed call gives %s", got)
	}
}

func TestJWT(t *testing.T) {
	private, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, _ := x509.MarshalPKIXPublicKey(&private.PublicKey)
	public, secret := string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})), strings.Repeat("s", 32)
	sign := func(algorithm jose.SignatureAlgorithm, key any, claims string) string {
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, nil)
		if err != nil {
			t.Fatal(err)
		}
		signed, _ := signer.Sign([]byte(claims))
		token, _ := signed.CompactSerialize()
		return token
	}
	now := newHost("GET /").now.Unix()
	valid, expired := sign(jose.HS256, []byte(secret), `{"sub":"ann"}`), sign(jose.HS256, []byte(secret), fmt.Sprintf(`{"exp":%d}`, now-10))
	for name, c := range map[string]struct {
		key, token, claims string
		verified           bool
	}{
		"secret":                {secret, valid, "nil", true},
		"public key":            {public, sign(jose.ES256, private, `{}`), "nil", true},
		"another secret":        {"other", valid, "nil", false},
		"no secret":             {"", valid, "nil", false},
		"public key as secret":  {public, sign(jose.HS256, []byte(public), `{}`), "nil", false},
		"algorithm none":        {secret, "eyJhbGciOiJub25lIn0.e30.", "nil", false},
		"not a token":           {secret, "a.b", "nil", false},
		"expired":               {secret, expired, "{}", false},
		"within grace":          {secret, expired, "{lifetime_grace_period = 60}", true},
		"early":                 {secret, sign(jose.HS256, []byte(secret), fmt.Sprintf(`{"nbf":%d}`, now+10)), "nil", false},
		"claim accepted":        {secret, valid, `{sub = function(v) return v == "ann" end}`, true},
		"claim refused":         {secret, valid, `{sub = function(v) return v == "bob" end}`, false},
		"claim raises an error": {secret, valid, `{iss = function(v) return #v > 0 end}`, false},
	} {
		code := fmt.Sprintf(`local v = require("resty.jwt"):verify(%q, %q, %s) show(v.verified, type(v.reason))`, c.key, c.token, c.claims)
		if got, err := runIn(t, testAPI(), newHost("GET /"), Scope{}, Access, code); got != fmt.Sprint(c.verified, ` "string"`) || err != nil {
			t.Errorf("%s: got %s (%v)", name, got, err)
		}
	}
}

func TestShared_ExpiresAndSeparatesOwners(t *testing.T) {
	a, h := New(), newHost("GET /")
	expect := func(owner, code, want string) {
		t.Helper()
		if got, err := runIn(t, a, h, Scope{Owner: owner}, Access, "local d = ngx.shared.d "+code); got != want || err != nil {
			t.Errorf("%s: got %s (%v), want %s", code, got, err, want)
		}
	}
	expect("small", `d:set("kept", 1) d:set("brief", 1, 5) show(d:get("brief"), ngx.shared.other:get("kept"))`, "1")
	expect("large", `show(d:get("kept"), d:get_keys()) d:flush_all()`, "nil {}")
	h.now = h.now.Add(5 * time.Second)
	expect("small", `show(d:get("brief"), d:get_keys())`, `nil {1="kept"}`)
	expect("large", `local v = ("x"):rep(2^20) for i = 1, 20 do d:set(i, v) end show(d:get(1), #d:get(20), #d:get_keys(), d:set("k", v .. "x"))`, `nil 1048576 15 false "no memory" false`)
	expect("small", `show(d:get("kept")) d:delete("kept")`, "1")
	expect("large", `d:flush_all()`, "")
	if a.shared.bytes != 0 || len(a.shared.scopes) != 0 {
		t.Errorf("the empty store counts %d bytes and %d scopes", a.shared.bytes, len(a.shared.scopes))
	}
}

func TestShared_EvictsFromTheLargestNamespaceOfTheLargestOwner(t *testing.T) {
	a, h := New(), newHost("GET /")
	run := func(scope Scope, code string) string {
		t.Helper()
		got, err := runIn(t, a, h, scope, Access, `local d, v = ngx.shared.d, ("x"):rep(2^20) `+code)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	other, modest := Scope{Owner: "other"}, Scope{Owner: "greedy", Namespace: "modest"}
	run(other, `for i = 1, 4 do d:set(i, v) end`)
	run(modest, `d:set("kept", 1)`)
	for _, namespace := range "abcdefghijklmnopqrstuvwxyz" {
		run(Scope{Owner: "greedy", Namespace: string(namespace)}, `d:flush_all() d:set("k", v)`)
	}
	const count = `show(#d:get_keys())`
	if got := run(other, count) + " " + run(modest, count); got != "4 1" || a.shared.bytes > maxShared {
		t.Errorf("%s keys are left in a store of %d bytes, want 4 and 1", got, a.shared.bytes)
	}
}

func TestRequests_RunConcurrently(t *testing.T) {
	a := New()
	p, err := a.Prepare(custom(t, `local core = require "apisix.core"
		return {priority = 1, schema = {properties = {seen = {default = {}}}}, access = function(conf, ctx)
			conf.seen[#conf.seen + 1] = ngx.re.match(ctx.var.uri, "\\w+")[0]
			assert(core.schema.check({maxItems = 1, items = {pattern = "a"}}, conf.seen))
			ngx.shared.d:incr("n", 1, 0)
		end}`, Access))
	if err != nil {
		t.Fatal(err)
	}
	var requests sync.WaitGroup
	for range 50 {
		requests.Go(func() {
			if _, err := a.Begin(newHost("GET /a"), Scope{}, newResponse()).Run(p, Access); err != nil {
				t.Error(err)
			}
		})
	}
	requests.Wait()
	if got, _ := runIn(t, a, newHost("GET /"), Scope{}, Access, `show(ngx.shared.d:get("n"))`); got != "50" {
		t.Errorf("counted %s requests", got)
	}
}

func TestFilterBody_ServerSentEvents(t *testing.T) {
	for code, want := range map[string]string{
		`ngx.arg[1] = ngx.arg[1]:upper()`: "A|B||",
		`local all = require("apisix.core").response.hold_body_chunk(ctx) if all then ngx.arg[1] = all .. "!" end`: "||ab!|",
		`ngx.arg[2] = true`: "a|||",
	} {
		r, p, got := testAPI().Begin(newHost("GET /"), Scope{}, newResponse()), inline(t, BodyFilter, functionSource(code)), ""
		for _, part := range []string{"a", "b", ""} {
			out, err := r.FilterBody(p, []byte(part), part == "")
			if err != nil {
				t.Fatal(err)
			}
			got += string(out) + "|"
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", code, got, want)
		}
	}
}

func BenchmarkRoleCheck(b *testing.B) {
	const decode = `local user = core.json.decode(core.request.header(ctx, "X-Userinfo")) if user.role ~= conf.role then return 403, {message = "forbidden"} end`
	plugin := custom(b, `local core = require "apisix.core"
		local schema = {type = "object", properties = {role = {type = "string", default = "admin"}}}
		local _M = {version = 0.1, priority = 1, name = "p", schema = schema}
		function _M.check_schema(conf) return core.schema.check(schema, conf) end
		function _M.access(conf, ctx) `+decode+` end
		return _M`, Access)
	prepared, err := testAPI().Prepare(plugin)
	if err != nil {
		b.Fatal(err)
	}
	header := inline(b, Access, `return function() if ngx.var.http_x_role ~= "admin" then return 403 end end`)
	for _, c := range []struct {
		name, role string
		plugin     *Plugin
	}{{"header/admitted", "admin", header}, {"header/refused", "guest", header}, {"json/admitted", "admin", prepared}, {"json/refused", "guest", prepared}} {
		b.Run(c.name, func(b *testing.B) {
			h := newHost("GET /", "Accept: */*", "User-Agent: test", "X-Role: "+c.role, `X-Userinfo: {"sub":"ann","role":"`+c.role+`"}`)
			b.ReportAllocs()
			for b.Loop() {
				if responded, err := testAPI().Begin(h, Scope{}, newResponse()).Run(c.plugin, Access); err != nil || responded != (c.role == "guest") {
					b.Fatal(responded, err)
				}
			}
		})
	}
}
