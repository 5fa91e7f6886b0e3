package luaapi

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/lua"
)

const libraries = `local core, http, jwt, cookie, uuid = require "apisix.core", require "resty.http", require "resty.jwt", require "resty.cookie", require "resty.jit-uuid" ` +
	`local dns, client, resolve = "6ba7b810-9dad-11d1-80b4-00c04fd430c8", http.new(), core.utils.resolve_var `

// runWithLibraries runs statements that can use libraries, and returns the lines of the answer with | between them.
func runWithLibraries(t *testing.T, h *fakeHost, statements string) (string, error) {
	t.Helper()
	p, response := inline(t, Access, functionSource(libraries+statements)), newResponse()
	_, err := testAPI().Begin(h, Scope{}, response).Run(p, Access)
	return strings.ReplaceAll(strings.TrimSuffix(string(response.Body), "\n"), "\n", "|"), err
}

// The expected values are those of APISIX's core modules and of the resty libraries, under nginx.
func TestLibraries(t *testing.T) {
	const variables = `{a = "x", ["b.c"] = 1, f = false, e = ""}`
	for _, c := range []struct{ code, want string }{
		{`show(resolve("$a$b.c-$none/${a}x", ` + variables + `))`, `"x1-/xx" nil 3`},
		{`show(resolve("${ a ?? d }/${none??d e}/${none ?? }/${none????x}/${none??1??2}", ` + variables + `))`, `"x/d e///1" nil 4`},
		{`show(resolve("\\$a \\\\$a $$a $ ${} ${a $", ` + variables + `))`, `"\$a \\$a $x $ ${} ${a $" nil 1`},
		{`show(resolve("${ }${??x}${f}${e}${${a}}", ` + variables + `))`, `"xfalse}" nil 3`},
		{`show(resolve("$uri?$arg_a ${http_none ?? -}", ctx.var))`, `"/p?1 -" nil 3`},
		{`show(resolve("a$a", {a = "x"}, string.upper)) show(resolve(nil, {})) show(resolve(12)) show(fails(resolve, "$a", nil))`, `"aX" nil 1|nil nil 0|12 nil 0|true`},

		{`show(uuid.generate_v3(dns, "a"), uuid.generate_v5(dns, "a"))`, `"4c104dd0-4821-30d5-9ce3-0e7a1f8b7c0d" "4f3f2898-69e3-5a0d-820a-c4e87987dbce"`},
		{`show(uuid.generate_v3(nil, "a")) show(uuid.generate_v5(dns, nil))`, `nil "namespace must be a valid UUID"|nil "name must be a string"`},
		{`local v = uuid.is_valid show(v(dns), v(dns:upper()), v((dns:gsub("80b4", "c0b4"))), v((dns:gsub("-", ""))), v("g" .. dns:sub(2)), v(1), v(nil))`, `true true false false false false false`},
		{`show(uuid.seed(7), type(uuid.seed()), uuid.is_valid(uuid.generate_v4()), uuid.generate_v4():sub(15, 15))`, `7 "number" true "4"`},

		{`local c = cookie:new() show(c:get_all(), c:get("a"), c:get(nil), c:get_cookie_size(), fails(c.get, nil, "a"))`, `{3;c="",a="4",b="2"} "4" nil 17 true`},
		{`ngx.req.set_header("Cookie", 'flag; a=1;;b=="x"; end') show(cookie:new():get_all())`, `{;b="="x"",flag; a="1"}`},
		{`ngx.req.clear_header("Cookie") local c = cookie:new() show(c:get_cookie_size(), c:get("a")) show(c:get_all())`,
			`0 nil "no cookie found in the current request"|nil "no cookie found in the current request"`},
		{`local c, t = cookie:new(), {key = "k", value = "v", expires = "e", max_age = 1, ["max-age"] = 2, domain = "d", path = "/", secure = true, httponly = true, samesite = "Lax", partitioned = true, extension = "x"}
			c:set(t) show(c:set(t), c:set({key = "a", value = "", samesite = "lax", secure = false}), ngx.header.set_cookie, fails(c.set, c, nil), c:set({key = "a"}))`,
			`true true {1="k=v; Expires=e; Max-Age=2; Domain=d; Path=/; Secure; HttpOnly; SameSite=Lax; Partitioned; x",2="a="} true nil "missing cookie field "key" or "value""`},

		{`show(jwt:sign("k", {header = {alg = "HS256"}, payload = {a = 1}}))`, `"eyJhbGciOiJIUzI1NiJ9.eyJhIjoxfQ.OGHNXDgUnzgBVCe2z7nm7V9aIzY7ToZsw8H_3ZgS3L0"`},
		{`show(jwt:sign("k", jwt:load_jwt("eyJhbGciOiJIUzI1NiJ9.eyJhIjoxfQ.x")))`, `"eyJhbGciOiJIUzI1NiJ9.eyJhIjoxfQ.OGHNXDgUnzgBVCe2z7nm7V9aIzY7ToZsw8H_3ZgS3L0"`},
		{`for _, t in ipairs({{header = {alg = "none"}, payload = {}}, {header = {alg = "HS256"}}, {header = {typ = "x"}}}) do show(select(2, pcall(jwt.sign, jwt, "k", t))) end`,
			`{reason="unsupported alg: none"}|{reason="missing part payload"}|{reason="invalid typ: x"}`},
		{`show(fails(jwt.sign, jwt, nil, {header = {alg = "HS256"}, payload = {}}), fails(jwt.sign, jwt, "k", nil), fails(jwt.verify_jwt_obj, jwt, "k", nil))`, `true true true`},
		{`show(jwt:verify("k", nil), jwt:verify("k", {}).reason, jwt:verify("k").reason, jwt:load_jwt(nil))`,
			`{reason="invalid jwt string",verified=false} "invalid jwt string" "invalid jwt string" {reason="invalid jwt string",valid=false,verified=false}`},
		{`local v = jwt:verify(nil, "eyJhbGciOiJIUzI1NiJ9.eyJhIjoxfQ.x") show(v.verified, v.typ, v.reason)`, `false "JWT" "invalid secret type (must be string or function)"`},

		{`show(http:parse_uri("https://a.test/p?q=1", false)) show(client:parse_uri("http://[::1]:81?x")) show(client:parse_uri("//a.test")) show(client:parse_uri("ftp://a"))`,
			`{0="https://a.test/p?q=1",1="https",2="a.test",3=443,4="/p",5="q=1"}|{0="http://[::1]:81?x",1="http",2="[::1]",3=81,4="/?x"}|{0="//a.test",1="http",2="a.test",3=80,4="/",5=""}|nil "bad uri: ftp://a"`},
		{`show(client:connect({host = "a.test", port = 1})) show(client:connect("a.test", nil)) show(client:connect("a.test", 70000)) show(client:connect("a/b", 80)) show(client:close())`,
			`nil "'scheme' is required when providing a port"|nil "missing the port number"|nil "bad port number: 70000"|nil "failed to parse host name "a/b": invalid host"|nil "closed"`},
		{`show(fails(client.connect, client, nil, 80), fails(client.connect, client, {scheme = "http"}), fails(client.request, client, nil), fails(client.parse_uri, client, nil))`, `true true true true`},

		{`local lru = core.lrucache show(fails(lru.new(), nil, 1, tostring, 1), fails(lru.global, "k", 1, nil), fails(lru.plugin_ctx, lru.new(), nil, "k", tostring, 1), fails(lru.new, {count = 0}))`, `true true true true`},
		{`show(fails(core.response.add_header, "A", nil), fails(core.request.add_header, ctx, "A", nil), fails(core.request.set_header, ctx, nil, "v"), fails(core.table.new, nil, 1))`, `true true true true`},
	} {
		if got, err := runWithLibraries(t, newHost("GET /p?a=1", "Cookie: a=1; b=2 3;c=;a=4"), c.code); got != c.want || err != nil {
			t.Errorf("%s\n got %s (%v)\nwant %s", c.code, got, err, c.want)
		}
	}
}

// The values are those of APISIX under nginx.
func TestExactLuaMatches(t *testing.T) {
	const code = `show(ctx.var.request_uri, ngx.var.request_uri, ngx.re.find("a\n", "a$") ~= nil)`
	const want = `"/my docs?a=%20" "/my%20docs?a=%20" true`
	if got, err := runWithLibraries(t, newHost("GET /my%20docs?a=%20"), code); got != want || err != nil {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestResponseHeaders_OfTheConnectionAreIgnored(t *testing.T) {
	response := newResponse()
	p := inline(t, Access, `return function() ngx.header.connection = "keep-alive" ngx.header["Keep-Alive"] = "timeout=5" ngx.header.transfer_encoding = "Chunked" end`)
	if _, err := testAPI().Begin(newHost("GET /"), Scope{}, response).Run(p, Access); err != nil || len(response.Header) > 0 {
		t.Errorf("got %v (%v)", response.Header, err)
	}
}

func TestConnect(t *testing.T) {
	none := map[string][]string{}
	for _, c := range []struct {
		code, want string
		calls      []Outbound
	}{
		{`client:set_timeout(500) local t = {scheme = "https", host = "a.test", ssl_server_name = "a.test", pool_size = 1, method = "post", path = "/a", query = {b = 1}, headers = {Host = "b.test"}, body = "c"}
			show(client:connect(t)) local res = client:request(t) show(res.status, res.reason, res.headers, res.has_body, res.body, res:read_body()) show((res:read_body()), client:set_keepalive()) show(client:request(t))`,
			`true|201 "Created" {X-B="2"} true nil "hello"|nil 1|nil "closed"`,
			[]Outbound{{"POST", "https://a.test/a?b=1", map[string][]string{"Host": {"b.test"}}, []byte("c"), 500 * time.Millisecond, true, nil}}},
		{`show(client:connect("[::1]", 81)) local read = client:request({path = "/a?b"}).body_reader show(read(2), read(2), read(), read()) show(client:request({method = "HEAD", path = "@b.test"}).has_body)`,
			`1|"he" "ll" "o"|false`, []Outbound{{"GET", "http://[::1]:81/a?b", none, nil, 0, true, nil}, {"HEAD", "http://[::1]:81/@b.test", none, nil, 0, true, nil}}},
		{`for _, verify in ipairs({true, false}) do client:connect("a.test", 443) client:ssl_handshake(nil, "a.test", verify) client:request({}) client:close() end
			client:connect({scheme = "https", host = "a.test", port = 80, ssl_verify = false}) client:request({})`, ``,
			[]Outbound{{"GET", "https://a.test/", none, nil, 0, true, nil}, {"GET", "https://a.test/", none, nil, 0, false, nil}, {"GET", "https://a.test:80/", none, nil, 0, false, nil}}},
		{`client:connect("a.test", 443) client:ssl_handshake(nil, "a.test") client:request({})`, ``, []Outbound{{"GET", "https://a.test/", none, nil, 0, true, nil}}},
		{`for _, host in ipairs({"", "u@a.test", "a.test:1", "a.test?", "a.test#", "a test", ("a"):rep(256)}) do assert(not client:connect(host, 80) and not client:request({})) end`, ``, nil},
	} {
		h := newHost("GET /")
		h.reply = &Response{201, map[string][]string{"X-B": {"2"}, ReasonHeader: {"Created"}}, []byte("hello")}
		if got, err := runWithLibraries(t, h, c.code); got != c.want || err != nil {
			t.Errorf("%s\n got %s (%v)\nwant %s", c.code, got, err, c.want)
		}
		if d := cmp.Diff(c.calls, h.fetched); d != "" {
			t.Errorf("%s: %s", c.code, d)
		}
	}
	if got, err := runWithLibraries(t, newHost("GET /"), `show(client:connect("a.test", 80), client:request({})) show(client:close())`); got != `1 nil "connection refused"|1` || err != nil {
		t.Errorf("a refused connection gives %s (%v)", got, err)
	}
}

func TestLibraries_AbortForWhatTheyLack(t *testing.T) {
	for code, want := range map[string]string{
		`client:connect({scheme = "https", host = "a.test", ssl_client_cert = "c"})`:      "the option ssl_client_cert",
		`client:connect({scheme = "http", host = "a.test", proxy_opts = {}})`:             "the option proxy_opts",
		`client:connect({scheme = "https", host = "a.test", ssl_server_name = "b.test"})`: "server name",
		`client:connect("a.test", 443) client:ssl_handshake(nil, "b.test")`:               "server name",
		`client:connect("unix:/a")`:                    "Unix socket",
		`client:connect("a.test", 80) client:close()`:  "without a request",
		`jwt:sign("k", {header = {typ = "JWE"}})`:      "encrypted",
		`jwt:verify(print, "e30.e30.x")`:               "a function as the key",
		`cookie:new():set({key = "a", value = "b\n"})`: "control character",
		`resolve("${geoip_city ?? none}", ctx.var)`:    "the variable geoip_city",
		`ngx.header.transfer_encoding = "gzip"`:        "belongs to the connection",
		`return ngx.shared[("d"):rep(256)]`:            "longer than 255 bytes",
	} {
		h := newHost("GET /")
		if _, err := runWithLibraries(t, h, "pcall(function() "+code+" end)"); !strings.Contains(fmt.Sprint(err), want) || h.fetched != nil {
			t.Errorf("%s: got %v, want %q", code, err, want)
		}
	}
}

func TestUUIDs_AreRandomOnlyInRequests(t *testing.T) {
	loaded := func() string {
		_, err := testAPI().Check(Code{Functions: []*lua.Chunk{compile(t, "f", `local uuid = require "resty.jit-uuid" error(uuid.generate_v4())`)}})
		return fmt.Sprint(err)
	}
	served := func() string {
		got, _ := runWithLibraries(t, newHost("GET /"), `uuid.seed(1) show(uuid.generate_v4())`)
		return got
	}
	if first, second := loaded(), loaded(); first != second || strings.Count(first, "-") != 4 {
		t.Errorf("loading gives %s and %s", first, second)
	}
	if first, second := served(), served(); first == second {
		t.Errorf("two requests get %s", first)
	}
}

func pemOf(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func TestSign(t *testing.T) {
	rsaKey, _ := rsa.GenerateKey(rand.Reader, 2048)
	_, edKey, _ := ed25519.GenerateKey(rand.Reader)
	ecKey := func(curve elliptic.Curve) *ecdsa.PrivateKey {
		key, _ := ecdsa.GenerateKey(curve, rand.Reader)
		return key
	}
	type pair struct{ private, public string }
	keys := func(key crypto.Signer) pair {
		private, _ := x509.MarshalPKCS8PrivateKey(key)
		public, _ := x509.MarshalPKIXPublicKey(key.Public())
		return pair{pemOf("PRIVATE KEY", private), pemOf("PUBLIC KEY", public)}
	}
	p256 := ecKey(elliptic.P256())
	sec1, _ := x509.MarshalECPrivateKey(p256)
	secret, pkcs1 := pair{"short", "short"}, pair{pemOf("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey)), keys(rsaKey).public}
	const signed, refused = `true "ann" "k1"`, `"string"`
	for _, c := range []struct {
		algorithms string
		keys       pair
		want       string
	}{
		{"HS256 HS384 HS512", secret, signed}, {"RS256 RS384 RS512 PS256 PS384 PS512", keys(rsaKey), signed}, {"RS256", pkcs1, signed},
		{"ES256", keys(p256), signed}, {"ES256", pair{pemOf("EC PARAMETERS", []byte{1}) + pemOf("EC PRIVATE KEY", sec1), keys(p256).public}, signed},
		{"ES384", keys(ecKey(elliptic.P384())), signed}, {"ES512", keys(ecKey(elliptic.P521())), signed}, {"EdDSA", keys(edKey), signed},
		{"RS256 none", secret, refused}, {"HS256 ES256", keys(rsaKey), refused}, {"ES512 RS256", keys(p256), refused}, {"HS256 RS256", pair{}, refused},
		{"RS256", pair{private: pkcs1.public}, refused}, {"RS256", pair{private: pemOf("PRIVATE KEY", make([]byte, maxPrivateKey+1))}, refused},
	} {
		for algorithm := range strings.FieldsSeq(c.algorithms) {
			code := fmt.Sprintf(`local ok, token = pcall(jwt.sign, jwt, %q, {header = {typ = "JWT", alg = %q, kid = "k1"}, payload = {sub = "ann"}})
				if not ok then return show(type(token.reason)) end local v = jwt:verify(%q, token) show(v.verified, v.payload.sub, v.header.kid)`, c.keys.private, algorithm, c.keys.public)
			if got, err := runWithLibraries(t, newHost("GET /"), code); got != c.want || err != nil {
				t.Errorf("%s with %.30q: got %s (%v), want %s", algorithm, c.keys.private, got, err, c.want)
			}
		}
	}
	code := fmt.Sprintf(`for i = 1, 200 do jwt:sign(%q, {header = {alg = "RS256"}, payload = {}}) end`, pkcs1.private)
	if _, err := runWithLibraries(t, newHost("GET /"), code); !errors.Is(err, lua.ErrSteps) {
		t.Errorf("200 signatures by RSA: %v", err)
	}
	h := newHost("GET /")
	if _, err := runWithLibraries(t, h, `jwt:sign("k", {header = {alg = "none"}, payload = {}})`); err == nil || !strings.Contains(fmt.Sprint(h.logs), "unsupported alg: none") {
		t.Errorf("an error that the code does not catch: %v, with the log %q", err, h.logs)
	}
}

// Each call is within the budget, and a thousand are not.
func TestLibraries_AreCharged(t *testing.T) {
	for _, code := range []string{
		`uuid.generate_v5(dns, long)`, `resolve(long, {})`, `resolve(open, {})`, `resolve(references, {})`, `client:parse_uri(long)`, `client:connect(long, 80)`,
		`cookie:new():get_all()`, `cookie.get_cookie_string({key = "k", value = long})`,
		`jwt:sign(long, {header = {alg = "HS256"}, payload = {}})`, `jwt:sign("k", {header = {alg = "HS256"}, payload = long})`, `jwt:verify("k", long)`,
		`core.lrucache.global(long, 1, tostring, 1)`, `core.lrucache.global("k", long, tostring, 1)`, `core.lrucache.plugin_ctx(core.lrucache.global, ctx, long, tostring, 1)`,
		`core.lrucache.global("k", i, unpack, {long})`, `core.lrucache.global("k", i, unpack, {list})`,
	} {
		for calls, exceeds := range map[int]bool{1: false, 1000: true} {
			p := inline(t, Access, functionSource(libraries+fmt.Sprintf(`local long, open, references, list = ("x"):rep(3e4), ("${"):rep(500), ("$a"):rep(1e3), {} for i = 1, 1e3 do list[i] = i end
				for i = 1, %d do %s end`, calls, code)))
			r := New().Begin(newHost("GET /", "Cookie: "+strings.Repeat("a=1; ", 1000)), Scope{}, newResponse())
			r.s.Steps, r.s.Bytes = 1_000_000, 1<<30
			if _, err := r.Run(p, Access); errors.Is(err, lua.ErrSteps) != exceeds || (err != nil) != exceeds {
				t.Errorf("%d times %s: %v", calls, code, err)
			}
		}
	}
}

// A Go panic in a method would show as an internal error.
func TestMethods_TakeAnyArguments(t *testing.T) {
	objects := map[string]string{
		"resty.http": `(function() local c = http.new() c:connect("a.test", 80) return c end)()`, "resty.cookie": "cookie:new()", "resty.jwt": "jwt",
		"apisix.core.lrucache": "core.lrucache.new()", "apisix.core.utils": `"$a"`, "resty.jit-uuid": "dns",
	}
	samples := []string{"nil", "false", `"a"`, "-1", "0/0", "{}", "ctx", "print"}
	for _, m := range testAPI().members() {
		library, name := splitName(m.path())
		if objects[library] == "" {
			continue
		}
		for _, first := range samples {
			for _, rest := range []string{"nil", `"a"`, "print"} {
				for _, args := range []string{"", ", " + first, ", " + first + ", " + rest, ", " + first + strings.Repeat(", "+rest, 3)} {
					code := fmt.Sprintf("require(%q).%s(%s%s)", library, name, objects[library], args)
					if _, err := runWithLibraries(t, newHost("GET /", "Cookie: a=1"), code); strings.Contains(fmt.Sprint(err), "internal error") {
						t.Fatalf("%s: %v", code, err)
					}
				}
			}
		}
	}
}
