package luaapi

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	diff "github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"
)

// nginxAnswers is written by `go test -tags lua ./internal/luaapi -run Nginx -rewrite`.
const nginxAnswers = "testdata/nginx.txtar"

// nginxCase is a request to a route with code, whose upstream is echo.
type nginxCase struct {
	name, target, body               string
	headers                          []string
	access, headerFilter, bodyFilter string
}

func (c nginxCase) request() string {
	if c.body != "" {
		return "POST /" + c.name + c.target
	}
	return "GET /" + c.name + c.target
}

func (c nginxCase) code() map[Phase]string {
	code := map[Phase]string{Access: c.access, HeaderFilter: c.headerFilter, BodyFilter: c.bodyFilter}
	maps.DeleteFunc(code, func(_ Phase, statements string) bool { return statements == "" })
	return code
}

// comparedHeaders leaves out the headers that servers add by themselves.
func comparedHeaders(header map[string][]string) (text string) {
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if strings.HasPrefix(name, "T-") || strings.HasPrefix(name, "T_") || name == "Location" {
			text += name + ": " + strings.Join(header[name], ",") + "\n"
		}
	}
	return text
}

func echo(method, target string, header map[string][]string, body []byte) *Response {
	return &Response{200, map[string][]string{"T-Up": {"1"}, "T-Many": {"a", "b"}}, fmt.Appendf(nil, "%s %s\n%s%s", method, target, comparedHeaders(header), body)}
}

// transcript leaves out nginx's own error pages, which muster does not have.
func transcript(r *Response) string {
	body := string(r.Body)
	if strings.HasPrefix(body, "<html>") {
		body = ""
	}
	return fmt.Sprintf("%d\n%s%s$\n", r.Status, comparedHeaders(r.Header), body)
}

const allBytes = `local all = "" for i = 0, 255 do all = all .. string.char(i) end `

var nginxCases = slices.Concat(writtenCases, nilCases())

var writtenCases = []nginxCase{
	{name: "print", access: `ngx.print("a", 1.5, true, nil, ngx.null, {"b", {"c", 2}}) ngx.say() show(ngx.say("x"), ngx.headers_sent, ngx.flush())
		show(fails(ngx.print, {a = 1}), fails(ngx.say, print))`},
	{name: "status", access: `local before, sent = ngx.status, ngx.headers_sent ngx.status = 418 show(before, sent, ngx.status, ngx.var.status)`},
	{name: "status-without-answer", access: `ngx.status = 403 ngx.header.t_a = "1"`},
	{name: "status-after-output", access: `ngx.say("x") ngx.status = 403 ngx.header["T-A"] = "1" ngx.exit(401)`},
	{name: "exit", access: `ngx.header["T-A"] = "1" pcall(ngx.log, ngx.INFO, "x") ngx.exit(403) ngx.say("no")`},
	{name: "exit-200", access: `ngx.exit(200)`},
	{name: "exit-204", access: `ngx.exit(204)`},
	{name: "exit-keeps-status", access: `ngx.status = 403 ngx.exit(ngx.HTTP_OK)`},
	{name: "exit-replaces-status", access: `ngx.status = 401 ngx.exit(403)`},
	{name: "exit-after-output", access: `ngx.status = 401 ngx.say("who?") ngx.exit(ngx.OK)`},
	{name: "redirect", access: `ngx.header["T-A"] = fails(ngx.redirect, "/", 200) return ngx.redirect("https://example.org/a?b=c")`},
	{name: "redirect-status", access: `ngx.redirect("https://example.org/", ngx.HTTP_PERMANENT_REDIRECT)`},
	{name: "header", access: `ngx.header.t_a = 1 ngx.header["t-b"] = {"x", "y"} ngx.header["T-C"] = "1" ngx.header["T-C"] = nil ngx.header["T-D"] = "1" ngx.header["T-D"] = {}
		require("ngx.resp").add_header("T-E", "1") require("ngx.resp").add_header("T-E", "2") ngx.header["T-F"] = "1" ngx.header["T-F"] = ""
		show(ngx.header["T-A"], ngx.header.t_b, ngx.header.t_c, ngx.resp.get_headers().t_e, ngx.var.sent_http_t_a)`},
	{
		name: "connection-headers", access: `ngx.header.Connection = "keep-alive" ngx.header["Keep-Alive"] = "timeout=5" ngx.header["T-A"] = 1`,
		headerFilter: `ngx.header.Connection = "close" ngx.header.keep_alive = nil ngx.header["T-B"] = 1`,
	},
	{
		name: "filters", access: `ngx.ctx.seen = ngx.get_phase() ngx.header["T-Early"] = "1"`,
		headerFilter: `ngx.header["T-A"] = ngx.ctx.seen .. " " .. ngx.get_phase() .. " " .. ngx.status .. " " .. text(ngx.header.t_many) .. " " .. tostring(ngx.headers_sent)
			ngx.header["T-B"] = text({fails(ngx.say, "x"), fails(ngx.req.read_body), fails(ngx.redirect, "/"), fails(function() return ngx.arg[1] end)})
			ngx.header["T-Up"] = nil ngx.header.content_length = nil ngx.status = 202`,
		bodyFilter: `ngx.ctx.body = (ngx.ctx.body or "") .. ngx.arg[1] ngx.arg[1] = nil
			if ngx.arg[2] then ngx.arg[1] = {ngx.ctx.body:upper(), {ngx.get_phase(), 1}, text(fails(ngx.exit, 500))} end`,
	},
	{name: "filter-exit", headerFilter: `if ngx.status == 200 then ngx.header["T-Up"] = nil ngx.header["T-Many"] = nil ngx.exit(403) end`},
	{name: "context", access: `ngx.ctx.a = 1 ngx.ctx = {b = 2} show(ngx.ctx.a, ngx.ctx.b, ngx.null == nil, tostring(ngx.null), type(ngx.null))`},
	{name: "log", access: `show(fails(ngx.log, ngx.ERR, "a", 1, nil, true, ngx.null), fails(ngx.log, ngx.ERR, {}), fails(ngx.log, 9, "x"), fails(print, "x"))`},
	{name: "constants", access: `for name in ([[OK ERROR STDERR EMERG ALERT CRIT ERR WARN NOTICE INFO DEBUG]]):gmatch("%S+") do show(name, ngx[name]) end
		for name in ([[OK CREATED ACCEPTED NO_CONTENT PARTIAL_CONTENT SPECIAL_RESPONSE MOVED_PERMANENTLY MOVED_TEMPORARILY SEE_OTHER NOT_MODIFIED
		TEMPORARY_REDIRECT PERMANENT_REDIRECT BAD_REQUEST UNAUTHORIZED PAYMENT_REQUIRED FORBIDDEN NOT_FOUND NOT_ALLOWED NOT_ACCEPTABLE REQUEST_TIMEOUT
		CONFLICT GONE UPGRADE_REQUIRED TOO_MANY_REQUESTS ILLEGAL INTERNAL_SERVER_ERROR METHOD_NOT_IMPLEMENTED BAD_GATEWAY SERVICE_UNAVAILABLE
		GATEWAY_TIMEOUT VERSION_NOT_SUPPORTED INSUFFICIENT_STORAGE]]):gmatch("%S+") do show(name, ngx["HTTP_" .. name]) end show(ngx.ERR)`},
	{
		name: "variables", target: "/a%20b?x=1%202&X=2&flag&empty=&Up=3", body: "b",
		headers: []string{"T-A: 1", "T_B: 2", "Cookie: a=1; B=\"2\"; a=3", "Content-Type: text/x"},
		access: `for name in ([[uri request_uri args query_string is_args arg_x arg_flag arg_empty arg_up arg_none http_t_a http_T_A http_t_b http_none http_host host
			cookie_a cookie_b cookie_none scheme request_method remote_addr server_addr server_protocol content_type content_length request]]):gmatch("%S+") do
			show(name, ngx.var[name]) end`,
	},
	{name: "no-query", access: `show(ngx.var.args, ngx.var.is_args, ngx.var.content_type, ngx.var.request_body, ngx.req.get_uri_args())`},
	{name: "set-args-variable", target: "?a=1", access: `ngx.var.args = "b=2" ngx.req.set_header("T-B", ngx.var.arg_b)`},
	{name: "time", access: `ngx.update_time() local now = ngx.now()
		show(math.abs(now - ngx.time()) < 2, ngx.time() % 1, math.abs(now - ngx.req.start_time()) < 60, math.abs(os.time() - now) < 2)
		show(ngx.today():gsub("%d", "0")) show(ngx.utctime():gsub("%d", "0")) show(ngx.localtime():gsub("%d", "0"))
		show(ngx.http_time(1290079655), ngx.cookie_time(1290079655), ngx.cookie_time(2290079655), fails(ngx.http_time, "x"))
		for _, s in ipairs({"Thu, 18 Nov 2010 11:27:35 GMT", "Thursday, 18-Nov-10 11:27:35 GMT", "Thu Nov 18 11:27:35 2010", "x", ""}) do show(ngx.parse_http_time(s)) end
		show(os.date("!%a %A %b %B %c %d %D %e %F %H %I %j %m %M %p %R %S %T %u %w %x %X %y %Y %z %% 2006", 1288956455), os.date("!*t", 1288956455))
		show(os.time({year = 2020, month = 14, day = 1}), os.time({year = 2020, month = 1, day = 1, hour = 0, min = 1, sec = 2}), fails(os.time, {}))`},
	{name: "base64", access: `local url = require "ngx.base64" show(ngx.encode_base64("a"), ngx.encode_base64("a", true), ngx.encode_base64(nil), ngx.encode_base64(12), ngx.encode_base64("\255\254"))
		for _, s in ipairs({"YQ==", "YQ", "YQ=", "YR", "Y", "", "YQ==YQ==", "Y Q", "YQ\n", "//4=", "__4", "=", "!"}) do show(s, ngx.decode_base64(s)) show(url.decode_base64url(s)) end
		show(url.encode_base64url("\255\254"), fails(ngx.decode_base64, nil))`},
	{name: "escapes", access: allBytes + `show(ngx.escape_uri(all)) show(ngx.escape_uri(all, 0)) show(ngx.escape_uri(nil), ngx.escape_uri(1.5), ngx.unescape_uri(nil))
		for _, s in ipairs({"a+b%20c%2B", "%", "%4", "%zz", "%4z", "a%%41", "%00%ff%FF", "%41"}) do show(s, ngx.unescape_uri(s)) end`},
	{name: "arguments", access: allBytes + `for _, s in ipairs({"a=1&b=2&a=3&a", "a&b=&=c&&d=1=2", "a+b=c+d%26&%41", "", "a=1;b=2"}) do show(s, ngx.decode_args(s)) end
		for _, t in ipairs({{a = all}, {["a b"] = {1, "x", true, false}}, {a = true}, {a = false}, {}, {a = ""}, {a = {}}}) do show(ngx.encode_args(t)) end
		show(fails(ngx.encode_args, {1}), fails(ngx.encode_args, {a = print}))`},
	{name: "digests", access: `show(ngx.md5("a"), ngx.md5(nil), ngx.md5(1), ngx.md5_bin("a"), ngx.sha1_bin("a"), ngx.hmac_sha1("key", "a"), ngx.crc32_short("a"), ngx.crc32_long("hello"))`},
	{
		name: "get-headers", headers: []string{"T-A: 1", "T-B: x", "T-B: y", "T_C: 3"},
		access: `local h = ngx.req.get_headers() show(h["t-a"], h["T-A"], h.t_a, rawget(h, "T-A"), h["t-b"], h.t_c, h["T_C"], h["t-c"], h.host, h.none)
			h = ngx.req.get_headers(0, true) show(h["T-A"], h["t-a"], h.Host) show(ngx.req.get_method(), ngx.req.http_version())`,
	},
	{
		name: "set-headers", headers: []string{"T-A: 1", "T-A: 2", "T-B: 1", "T-C: 1", "T-D: 1", "T-E: 1", "T-I: 1"},
		access: `ngx.req.set_header("t-a", "new") ngx.req.clear_header("T-B") ngx.req.set_header("T-C", nil) ngx.req.set_header("T-D", {})
			require("ngx.req").add_header("T-E", "2") ngx.req.set_header("T-F", {"x", 2}) ngx.req.set_header("T-G", 1.5) ngx.req.set_header("T-H", true)
			ngx.req.set_header("T-I", "") ngx.req.set_header("T-J", ngx.var.http_t_a) ngx.req.clear_header("T-None")`,
	},
	{name: "get-query", target: "?a=1&a=2&b&c=%26+", access: `show(ngx.req.get_uri_args())`},
	{name: "set-query", target: "?a=1", access: `ngx.req.set_uri_args({b = {"x y", 2}}) ngx.req.set_header("T-A", ngx.var.args)`},
	{name: "set-query-text", target: "?a=1", access: `ngx.req.set_uri_args("b=%20&c")`},
	{name: "clear-query", target: "?a=1", access: `ngx.req.set_uri_args({})`},
	{name: "set-uri", target: "?a=1", access: `ngx.req.set_uri("/new/a b?%") ngx.req.set_header("T-A", ngx.var.uri)`},
	{name: "body", body: "a=1&b=x+y&a=2", access: `ngx.req.read_body() show(ngx.req.get_body_data(), ngx.req.get_body_file(), ngx.var.request_body, ngx.req.get_post_args())`},
	{name: "no-body", access: `ngx.req.read_body() show(ngx.req.get_body_data(), ngx.req.get_post_args())`},
	{
		name: "set-body", body: "old", access: `ngx.req.read_body() assert(ngx.req.get_body_data()) ngx.req.set_body_data("a new body") ngx.req.set_header("Content-Length", 10)`,
		headerFilter: `ngx.header["T-Body"] = ngx.req.get_body_data()`,
	},
	{name: "match", access: `show(ngx.re.match("hello, 1234", "([0-9])(?<rest>[0-9]+)(x)?", "jo")) show(ngx.re.match("a", "b")) show(ngx.re.match("A\nb", "^a.B$", "is"))
		show(ngx.re.match("a\nb", "^b", "m")) show(ngx.re.match("ab", "b", "a")) show(ngx.re.match("ab c", "a b # x\n [ ]c", "x")) show(ngx.re.match(nil, ".*"), ngx.re.match(12, "2"))
		show(ngx.re.match("é", "^.$"), ngx.re.match("é", "^.$", "u"), ngx.re.match("é", "^[\\x80-\\xff]+$"), ngx.re.match("aé", "é"))
		local at = {pos = 2} show(ngx.re.match("1 23 4", "\\d+", "", at), at) show(ngx.re.match("1 23 4", "^ ", "", at), at) show(ngx.re.match("1 23 4", " ", "a", at), at)`},
	{name: "find", access: `show(ngx.re.find("hello, 1234", "([0-9])([0-9]+)", "jo")) show(ngx.re.find("hello, 1234", "([0-9])([0-9]+)", "", nil, 2)) show(ngx.re.find("a", "b"))
		show(ngx.re.find("a", "(b)?a", "", nil, 1)) show(ngx.re.find("a", "a", "", nil, 3)) show(ngx.re.find("a", ""))`},
	{name: "gmatch", access: `for m in ngx.re.gmatch("a=1, b=22", "(\\w)=(\\d+)") do show(m) end for m in ngx.re.gmatch("ab", "a*") do show(m) end for m in ngx.re.gmatch("aa a", "\\ba") do show(m) end`},
	{name: "sub", access: `show(ngx.re.sub("a1 b2", "([a-z])(\\d)", "$2${1}0 $$ $0 $7")) show(ngx.re.sub("a", "b", "c")) show(ngx.re.gsub("a1 b2", "\\d", function(m) return m[0] + 1 end))
		show(ngx.re.gsub("abc", "b*", "-")) show(ngx.re.gsub("aaa", "^a", "")) show(ngx.re.gsub("a\na", "^a", "b", "m")) show(ngx.re.gsub("a", "a", 1))`},
	{name: "split", access: `local re = require "ngx.re" for _, s in ipairs({"a,b,c", ",a,,b,,", "", "a", ","}) do show(s, re.split(s, ",")) end
		show(re.split("a, b,c", "(,) ?"), re.split("a,b,c", ",", nil, nil, 2), re.split("abc", ""))`},
	{name: "shared", access: `local d = ngx.shared.dict d:flush_all() show(d:get("a")) show(d:set("a", "x")) show(d:get("a")) show(d:add("a", 1)) show(d:replace("b", 1)) show(d:add("b", 1, 100, 7))
		show(d:get("b")) show(d:replace("a", false)) show(d:get("a")) show(d:incr("a", 1)) show(d:incr("b", 1.5)) show(d:incr("c", 1)) show(d:incr("c", 1, 10, 100)) show(d:ttl("a"))
		show(d:ttl("none")) show(math.ceil(d:ttl("c") / 10)) show(d:expire("a", 50)) show(math.ceil(d:ttl("a") / 10)) show(d:expire("none", 1)) show(d:delete("b")) show(d:get("b"))
		show(d:set("t", {})) show(d:set(nil, 1)) show(d:get("")) show(d:set(1, 2)) show(d:get("1")) show(d:set("1", nil)) local keys = d:get_keys() table.sort(keys) show(keys, #d:get_keys(1))
		show(fails(d.set, d, "a", 1, -1), fails(d.get, "a")) d:flush_all() show(d:get("a"))`},
	// Debian has the original cjson. OpenResty's additions are in TestMembers.
	{name: "cjson", access: allBytes + `local cjson = require "cjson" if cjson.array_mt then cjson.encode_escape_forward_slash(true) cjson.decode_array_with_array_mt(false) end
		for _, v in ipairs({all, 1, 0.1, 1e20, 2^53, -0.5, true, cjson.null, {}, {1, {2}}, {a = {b = "c"}}, {[1] = 1, [3] = 3}, {[0] = 1}, {[1.5] = 1}}) do show(cjson.encode(v)) end
		local cycle = {} cycle[1] = cycle show(fails(cjson.encode, cycle), fails(cjson.encode, {[100] = 1}), fails(cjson.encode, print), fails(cjson.encode, 0/0), fails(cjson.encode, {[true] = 1}))
		for _, s in ipairs({'{"a":[1,2.5e3,{"b":null}],"c":"\\u00e9\\n\\ud83d\\ude00\\/", "a2" : true}', ' [ ] ', '"\255"', '-0.5', 'null', 'false', '{"a":1,"a":2}', '[null,1]'}) do show(cjson.decode(s)) end
		for _, s in ipairs({"", "{", "[1,]", "{'a':1}", "1 2", "nul", ("["):rep(1001) .. ("]"):rep(1001)}) do show(fails(cjson.decode, s)) end
		show(fails(cjson.decode, nil), cjson.new().encode({1}), cjson.null == ngx.null)`},
	{name: "regex-final-newline", access: `for _, s in ipairs({"a.php", "a.php\n", "a.php\n\n", "a.php\nb", "x\na.php\n", "\n"}) do
			for _, p in ipairs({[[\.php$]], [[(p$)|(b)$]], [[^(.*?)$]], [[(?P<end>\s*$)]], [[[$p]\$?$]], [[\Qp$\E|\A$]], [[p\z]]}) do
				for _, o in ipairs({"", "s", "m"}) do
					local m = ngx.re.match(s, p, o) or {}
					ngx.print(ngx.escape_uri(table.concat({tostring(m[0]), tostring(m[1]), tostring(m[2]), tostring(m["end"]), (ngx.re.sub(s, p, "X", o))}, "_")), " ")
				end
				ngx.say(ngx.re.find(s, p))
			end
			show(ngx.re.gsub(s, "p$", "X"))
		end`},
	{name: "cjson-beyond-json", access: `local cjson = require "cjson.safe"
		for _, s in ipairs({'"a\nb\t\1"', '"\255\\n"', '"\\u0000\\u00E9"', '"a\0b"', '[1]\0x', '\0', '"\\x"', '"\\u12"', '"\\u+123"', '"a\\', '"a\\"', '"a',
			'NaN', '-nan', '+nan', 'Infinity', '-inf', 'INF', 'infin', '+1', '--1', '-', '007', '1.', '.5', '-.5', '1e', '1E+2', '1e9999999', '0x1F', '-0x1p2', '0x', '0b1', '1_0',
			'[1 2]', '[,1]', '[1,,2]', '[1}', '{"a"}', '{"a":}', '{"a":1,}', '{,"a":1}', '{"a":1 "b":2}', '{1:2}', '{"a" : [ 1 , true ] }', '[truex]', 'True', '1\f', '\v1', '[]]', '/**/1'}) do
			local v, err = cjson.decode(s)
			show(ngx.escape_uri(s), type(v) == "string" and ngx.escape_uri(v) or v, err ~= nil)
		end`},
	{name: "cjson-damaged", access: `local cjson = require "cjson.safe"
		local text = '{"a":[1,-2.5e3,true,null,{}],"b\\n":"\\u00e9\\\\"}'
		for i = 1, #text do
			local before, after, accepted = text:sub(1, i - 1), text:sub(i + 1), {}
			for _, c in ipairs({"", '"', "\\", ",", ":", "[", "]", "{", "}", " ", "0", "+", ".", "e", "u", "\n"}) do
				accepted[#accepted + 1] = cjson.decode(before .. c .. after) and "y" or "-"
			end
			ngx.say(table.concat(accepted), " ", tostring(cjson.decode(before)))
		end`},
	{name: "cjson-safe", access: `local cjson = require "cjson.safe" local v, err = cjson.decode("{") show(v, type(err)) v, err = cjson.encode(print) show(v, type(err))
		show(cjson.decode("[1]"), cjson.encode({a = cjson.null}), (cjson.decode(nil)), cjson.new().encode(1))`},
}

// missingInDebian are the members that only OpenResty's cjson has.
var missingInDebian = regexp.MustCompile(`^cjson.*(array|_as_object|_slash)`)

func TestNginxCases_CoverEachMember(t *testing.T) {
	var code strings.Builder
	for _, c := range nginxCases {
		code.WriteString(c.access + "\n" + c.headerFilter + "\n" + c.bodyFilter + "\n")
	}
	// Each module's local name in the cases.
	names := strings.NewReplacer("ngx.shared.DICT.", "d:", "ngx.base64.", "url.", "ngx.re.split", "re.split", "cjson.safe.", "cjson.",
		"ngx.req.add_header", `require("ngx.req").add_header`, "ngx.resp.add_header", `require("ngx.resp").add_header`)
	for _, m := range testAPI().members() {
		if name := m.path(); (strings.HasPrefix(name, "ngx.") || strings.HasPrefix(name, "cjson.")) && !missingInDebian.MatchString(name) &&
			!regexp.MustCompile(regexp.QuoteMeta(names.Replace(name))+`\b`).MatchString(code.String()) {
			t.Errorf("no case compares %s with nginx", name)
		}
	}
}

// serve is a data plane in memory.
func (c nginxCase) serve(t *testing.T) *Response {
	h, response := newHost(c.request(), c.headers...), newResponse()
	h.body = []byte(c.body)
	if c.body != "" {
		h.SetHeader("Content-Length", []string{fmt.Sprint(len(c.body))})
	}
	r := testAPI().Begin(h, Scope{}, response)
	run := func(phase Phase) bool {
		p := inline(t, phase, functionSource(c.code()[phase]))
		responded, err := r.Run(p, phase)
		if err != nil {
			t.Fatal(err)
		}
		return responded
	}
	if !run(Access) {
		upstream := echo(h.Method, strings.TrimSuffix(h.Path+"?"+h.Query, "?"), h.Header(), h.body)
		maps.Copy(response.Header, upstream.Header)
		response.Status, response.Body = upstream.Status, upstream.Body
	}
	if run(HeaderFilter) {
		response.Body = nil
	}
	var err error
	if response.Body, err = r.FilterBody(inline(t, BodyFilter, functionSource(c.bodyFilter)), response.Body, true); err != nil {
		t.Fatal(err)
	}
	return response
}

func recordedAnswers(t *testing.T) map[string]string {
	archive, err := txtar.ParseFile(nginxAnswers)
	if err != nil {
		t.Fatal(err)
	}
	answers := map[string]string{}
	for _, f := range archive.Files {
		answers[f.Name] = string(f.Data)
	}
	return answers
}

func TestCases_GiveTheRecordedAnswers(t *testing.T) {
	answers := recordedAnswers(t)
	for _, c := range nginxCases {
		t.Run(c.name, func(t *testing.T) {
			if d := diff.Diff(strings.Split(cmp.Or(answers[c.name], "not recorded"), "\n"), strings.Split(transcript(c.serve(t)), "\n")); d != "" {
				t.Errorf("-nginx +muster:\n%s", d)
			}
		})
	}
}
