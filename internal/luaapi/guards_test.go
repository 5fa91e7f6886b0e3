package luaapi

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/lua"
)

func TestAborts_AreNotCaughtAndChangeNothing(t *testing.T) {
	for code, want := range map[string]string{
		`return ngx.timer`:                                             "ngx.timer is not available",
		`return ngx.req.socket`:                                        "ngx.req.socket is not available",
		`return core.etcd`:                                             "apisix.core.etcd is not available",
		`return os.execute`:                                            "os.execute is not available",
		`return io`:                                                    "io is not available",
		`return loadstring`:                                            "loadstring is not available",
		`return require("resty.redis").new`:                            "the module resty.redis",
		`return require("ffi")()`:                                      "the module ffi",
		`return require("apisix.plugins.other").x`:                     "the module apisix.plugins.other",
		`return require("resty.http").new():proxy_request()`:           "resty.http.proxy_request is not available",
		`return ngx.shared.d:lpush()`:                                  "lpush is not available",
		`return ngx.var.ssl_client_s_dn`:                               "the variable ssl_client_s_dn is not available",
		`return ctx.var.geoip_country_code`:                            "the variable geoip_country_code",
		`return ctx.var.bytes_sent`:                                    "bytes_sent is not available in muster",
		`return ctx.var.time_local`:                                    "time_local is not available in access",
		`return ctx.var.exact_http_x_muster_client`:                    "is not available",
		`return ctx.upstream_conf`:                                     "ctx.upstream_conf is not available",
		`return ctx.external_user`:                                     "ctx.external_user is not available",
		`return ctx.matched_route.value.labels`:                        "ctx.matched_route.value.labels is not available",
		`ctx.consumer = {}`:                                            "cannot set ctx.consumer",
		`ctx.consumer_name = "ann"`:                                    "cannot set ctx.consumer_name",
		`ctx.var.consumer_name = "ann"`:                                "cannot set the variable consumer_name",
		`ctx.var.upstream_host = "a"`:                                  "cannot set the variable upstream_host",
		`ctx.var.http_x_a = "2"`:                                       "cannot set the variable http_x_a",
		`ngx.var.own = 1`:                                              "cannot set the variable own",
		`core.ctx.register_var("consumer_name", print)`:                "cannot replace",
		`ngx.extra = 1`:                                                "read-only",
		`ngx.req.set_header("X-Muster-Client", "1")`:                   "private",
		`ngx.req.clear_header("x_muster_client")`:                      "private",
		`ngx.req.set_header("X.Envoy.Retry-On", "5xx")`:                "private",
		`ngx.req.set_header(":authority", "a")`:                        "private",
		`ngx.header.x_envoy_a = 1`:                                     "private",
		`ngx.req.set_header("X_Consumer_Username", "ann")`:             "which muster sets",
		`ngx.req.clear_header("X-Consumer-Username")`:                  "which muster sets",
		`core.request.add_header(ctx, "X-Credential-Identifier", "a")`: "which muster sets",
		`ngx.req.set_header("Host", "a")`:                              "which muster sets",
		`ngx.req.set_header("X-Forwarded-Proto", "https")`:             "which muster sets",
		`ngx.req.set_header("Transfer-Encoding", "chunked")`:           "belongs to the connection",
		`ngx.req.clear_header("Upgrade")`:                              "belongs to the connection",
		`ngx.header.upgrade = "websocket"`:                             "belongs to the connection",
		`ngx.req.set_header("X-A", "a\r\nX-B: b")`:                     "control character",
		`ngx.header.a = {"ok", "a\0"}`:                                 "control character",
		`ngx.redirect("/a\nb")`:                                        "control character",
		`ngx.req.set_header("X A", "1")`:                               "not a valid header name",
		`ngx.header[""] = "1"`:                                         "not a valid header name",
		`ngx.req.set_header("X-A", ("x"):rep(50000))`:                  "would exceed",
		`local t = {} for i = 1, 501 do t[i] = i end ngx.header.a = t`: "would exceed",
		`ngx.req.set_uri("a")`:                                         "must begin with a slash",
		`ngx.req.set_uri("/b", true)`:                                  "jump",
		`ngx.req.set_uri_args(("x"):rep(9000))`:                        "longer than",
		`ngx.status = 101`:                                             "between 200 and 599",
		`ngx.exit(600)`:                                                "between 200 and 599",
		`ngx.exit(ngx.ERROR)`:                                          "between 200 and 599",
		`ngx.exit(ngx.OK)`:                                             "would skip",
		`ngx.print(("x"):rep(2^23), "x")`:                              "larger than 8 MiB",
		`ngx.re.match("a", "(?!b)a")`:                                  "cannot run the regular expression",
		`ngx.re.find("a", "(a)\\1")`:                                   "cannot run the regular expression",
		`ngx.re.gsub("a", "a", "$x")`:                                  "in a replacement",
		`local t = {} for i = 1, 3000 do t[i] = true end core.schema.check({anyOf = t}, 1)`:                      "more than 1000 objects",
		`core.schema.check({properties = {[("1"):rep(2000)] = {}}}, 1)`:                                          "a path of more than",
		`local t = {} for i = 1, 9 do t[i] = {pattern = "(ab){999}" .. i} end core.schema.check({anyOf = t}, 1)`: "patterns of the schema are too large",
		`core.schema.check({pattern = "(?=a)"}, "a")`:                                                            "invalid schema",
		`core.schema.check({["$ref"] = "file:///schema.json"}, 1)`:                                               "invalid schema",
		`require("resty.http").new():request_uri("http://a.test", {proxy_opts = {}})`:                            "the option proxy_opts",
		`require("resty.http").new():request_uri("http://a.test", {method = "GET / HTTP/1.1\r\n"})`:              "cannot use the method",
		`require("resty.http").new():request_uri("http://a.test", {headers = {["X-Muster-Ask"] = 1}})`:           "private",
	} {
		request := func() *fakeHost { return newHost("GET /a", "X-A: 1", "X-Muster-Client: 1", "Upgrade: websocket") }
		h := request()
		_, err := runIn(t, testAPI(), h, Scope{}, Access, "pcall(function() "+code+" end)")
		if failure, ok := errors.AsType[*lua.Error](err); !ok || !strings.Contains(failure.Message, want) || failure.Line != 1 {
			t.Errorf("%s: got %v, want %q", code, err, want)
		}
		if d := cmp.Diff(request().Header(), h.Header()); d != "" || h.Path != "/a" || h.Query != "" || h.fetched != nil {
			t.Errorf("%s changed the request: %s", code, d)
		}
	}
}

func TestCallsWithoutCtx_Fail(t *testing.T) {
	for _, c := range []struct {
		phase      Phase
		code, want string
	}{
		{Access, `request.header("X-A")`, "ctx and the header's name"},
		{BodyFilter, `response.hold_body_chunk(true)`, "table expected"},
	} {
		p := inline(t, c.phase, functionSource(`require("apisix.core").`+c.code))
		r := testAPI().Begin(newHost("GET /", "X-A: 1"), Scope{}, newResponse())
		if _, err := r.Run(p, c.phase); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.code, err, c.want)
		}
	}
}

func TestPrivateHeaders_AreHidden(t *testing.T) {
	private := map[string][]string{"X-Muster-Client": {"hidden"}, "X_muster_token": {"hidden"}, "X-Envoy-A": {"hidden"}, ":path": {"hidden"}}
	h, response := newHost("GET /"), &Response{Status: 200, Header: private}
	h.Exchange.Header, h.ResponseHeader = private, private
	p := inline(t, HeaderFilter, functionSource(`local core = require "apisix.core"
		print(text({ngx.req.get_headers(), ngx.req.get_headers(0, true), ngx.resp.get_headers(), ctx.headers}))
		for _, name in ipairs({"X-Muster-Client", "x_muster_client", "x_muster_token", "x_envoy_a", ":path", "_path"}) do
			print(text({core.request.header(ctx, name), ngx.header[name], ngx.var["http_" .. name], ctx.var["http_" .. name], ngx.var["sent_http_" .. name]}))
			if name ~= "_path" then print(ngx.var["upstream_http_" .. name], ngx.var["HTTP_" .. name], ngx.var["Upstream_HTTP_" .. name]) end
		end`))
	if _, err := testAPI().Begin(h, Scope{}, response).Run(p, HeaderFilter); err != nil || len(h.logs) != 12 || strings.Contains(fmt.Sprint(h.logs), "hidden") {
		t.Errorf("got %q (%v)", h.logs, err)
	}
}

func TestResults_ThatAreNoStatusFail(t *testing.T) {
	for _, code := range []string{`return true`, `return nil, "failed"`, `return "403"`, `return 99`, `return 200, {print}`} {
		if _, err := runIn(t, testAPI(), newHost("GET /"), Scope{}, Access, code); err == nil {
			t.Errorf("%s passed", code)
		}
	}
}

func TestPhases_DisableFunctions(t *testing.T) {
	for _, c := range []struct {
		phase Phase
		code  string
	}{
		{HeaderFilter, `require("resty.http").new():request_uri("http://a.test")`}, {Log, `ngx.exit(403)`}, {Log, `ngx.req.set_uri("/")`},
		{HeaderFilter, `core.response.exit(403, "body")`}, {BodyFilter, `ngx.say("a")`}, {Log, `ngx.var.args = ""`},
	} {
		if _, err := runIn(t, testAPI(), newHost("GET /"), Scope{}, c.phase, c.code); err == nil || !strings.Contains(err.Error(), "API disabled in the context of "+string(c.phase)) {
			t.Errorf("%s in %s: %v", c.code, c.phase, err)
		}
	}
}

// Each of these would take seconds or gigabytes in one call.
func TestNatives_StayWithinTheBudget(t *testing.T) {
	const bomb = `local t = {} for i = 1, 60 do t = {t, t} end `
	for _, code := range []string{
		bomb + `require("cjson.safe").encode(t)`,
		bomb + `pcall(ngx.print, t)`,
		bomb + `require("apisix.core").schema.check({}, t)`,
		`require("apisix.core").schema.check({definitions = (function() local d = {d0 = {}} for i = 1, 40 do local ref = {["$ref"] = "#/definitions/d" .. i - 1} d["d" .. i] = {anyOf = {ref, ref}} end return d end)(),
			["$ref"] = "#/definitions/d40"}, 1)`,
		`require("cjson").decode("[" .. ("5e-324,"):rep(1e5) .. "1]")`,
		`require("apisix.core").schema.check({pattern = "(a?){1000}b"}, ("a"):rep(1e5))`,
		`require("apisix.core").schema.check({}, {[2e9] = 1})`,
		`ngx.print({[2e9] = 1})`,
		`for i = 1, 1000 do require("apisix.core").schema.check({pattern = "\\pL{20}" .. i}, 1) end`,
		`require("cjson").decode("[" .. ("{},"):rep(1e5) .. "1]")`,
		`ngx.re.gsub(("a"):rep(1e5), "a.*b|a", "")`,
		`ngx.re.gsub(("a"):rep(1e3), "", ("x"):rep(1e4))`,
		`ngx.re.match("", ("[B-\\x{1E942}]"):rep(200), "i")`,
		`ngx.decode_args(("a&"):rep(1e5))`,
		`local s, t = ("x"):rep(1e5), {} for i = 1, 1e3 do t[i] = true end ngx.encode_args({[s] = t})`,
		`os.date(("%c"):rep(1e5))`,
	} {
		steps, err := testAPI().Check(Code{Functions: []*lua.Chunk{compile(t, "f", strings.ReplaceAll(code, "ngx.print", `require("cjson").encode`))}})
		if err == nil || steps > LoadSteps {
			t.Errorf("while loading, %s took %d steps: %v", code, steps, err)
		}
		r := testAPI().Begin(newHost("GET /"), Scope{}, newResponse())
		r.State().Steps, r.State().Bytes = 500_000, 4<<20
		if _, err := r.Run(inline(t, Access, "return function() "+code+" end"), Access); !errors.Is(err, lua.ErrSteps) && !errors.Is(err, lua.ErrMemory) {
			t.Errorf("%s: %v", code, err)
		}
	}
}

// A Go panic in a native would show as an internal error.
func TestNatives_TakeAnyArguments(t *testing.T) {
	a := New()
	for _, m := range a.members() {
		f, is := a.named[m.path()].(*lua.Function)
		if !is {
			continue
		}
		for _, phase := range []Phase{loading, Access, BodyFilter} {
			r := a.Begin(newHost("GET /"), Scope{}, newResponse())
			if phase == loading {
				r.host = nil
			}
			library, _ := splitName(m.path())
			object := map[string]any{"ngx.shared.DICT": dictionaryName("d"), "resty.http": &httpClient{}}[library]
			for _, first := range (values{nil, "a", -1.0, r.table("valid", true), r.object(library, object)}) {
				for _, rest := range (values{nil, "", 1e300, r.table(), f}) {
					for count := range 6 {
						r.s.Steps, r.s.Bytes = RequestSteps, RequestBytes
						args := values{first, rest, rest, rest, rest}[:count]
						if err := r.run(&Plugin{}, phase, func() { r.s.Call(f, args...) }); err != nil && strings.Contains(err.Error(), "internal error") {
							t.Fatalf("%s%v in %s: %v", m.path(), args, phase, err)
						}
						r.plugins = nil
					}
				}
			}
		}
	}
}
