package luaapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// validCall is a call that succeeds. before prepares each call, and after is an expression that shows its effect.
type validCall struct {
	member        string
	args          []string
	before, after string
}

func call(member string, args ...string) validCall { return validCall{member: member, args: args} }

func (c validCall) with(before, after string) validCall {
	c.before, c.after = before, after
	return c
}

// function is the expression for the member.
func (c validCall) function() string {
	library, name := splitName(c.member)
	switch {
	case library == "ngx.shared.DICT":
		return "ngx.shared.dict." + name
	case c.member == "require": // lint warns of a name that is not literal
		return "(function() return require end)()"
	case library == "table":
		return fmt.Sprintf("require(%q)", c.member)
	case library == "ngx.base64", strings.HasPrefix(library, "cjson"), name == "add_header", name == "split":
		return fmt.Sprintf("require(%q).%s", library, name)
	}
	return c.member
}

// withNil returns statements that try the call with nil in place of each argument.
func (c validCall) withNil() (code string) {
	for i := range c.args {
		args := slices.Clone(c.args)
		args[i] = "nil"
		code += fmt.Sprintf("%s note(\"%s #%d\", pcall(%s, %s))\n", c.before, c.member, i+1, c.function(), strings.Join(args, ", "))
		if c.after != "" {
			code += fmt.Sprintf("note(\"  then\", true, %s)\n", c.after)
		}
	}
	return code
}

// notes collects lines, since output would make the headers final. Messages of errors are not compared.
const notes = `local notes = {} local function note(what, ok, ...) local all, n = {...}, select("#", ...) while n > 0 and all[n] == nil do n = n - 1 end ` +
	`for i = 1, n do all[i] = text(all[i]) end notes[#notes + 1] = what .. ": " .. (ok and table.concat(all, " ", 1, n) or "error") end `

const (
	withEntry = `ngx.shared.dict:flush_all() ngx.shared.dict:set("k", 1)`
	theEntry  = `{ngx.shared.dict:get("k")}, {ngx.shared.dict:get("new")}`
	dict      = "ngx.shared.dict"
)

// validCalls has each function with parameters that Debian's nginx has, by the name of its case.
var validCalls = []struct {
	name  string
	calls []validCall
}{
	{"basics", []validCall{
		call("require", `"cjson"`), call("print", `"a"`), call("ngx.log", "ngx.INFO", `"a"`), call("os.getenv", `"NONE"`), call("ngx.exit", "200"),
		call("table.new", "1", "1"), call("table.clear", "{1}"), call("table.clone", "{1}"), call("table.nkeys", "{1}"), call("table.isempty", "{1}"), call("table.isarray", "{1}"),
		call("ngx.http_time", "1"), call("ngx.cookie_time", "1"), call("ngx.parse_http_time", `"x"`), call("os.date", `"!%%"`, "1"),
		call("ngx.print", `"a"`, `"b"`), call("ngx.say", `"a"`, `"b"`),
	}},
	{"redirect", []validCall{call("ngx.redirect", `"https://example.org/"`, "301")}},
	{"texts", []validCall{
		call("ngx.encode_base64", `"a"`, "true"), call("ngx.decode_base64", `"YQ"`), call("ngx.base64.encode_base64url", `"a"`), call("ngx.base64.decode_base64url", `"YQ"`),
		call("ngx.escape_uri", `"a/ b"`, "0"), call("ngx.unescape_uri", `"%41"`), call("ngx.encode_args", "{a = 1}"), call("ngx.decode_args", `"a=1"`, "10"),
		call("ngx.md5", `"a"`), call("ngx.md5_bin", `"a"`), call("ngx.sha1_bin", `"a"`), call("ngx.hmac_sha1", `"k"`, `"a"`), call("ngx.crc32_short", `"a"`), call("ngx.crc32_long", `"a"`),
		call("cjson.encode", "1"), call("cjson.decode", `"1"`), call("cjson.safe.encode", "1"),
	}},
	{"request", []validCall{
		call("ngx.req.set_header", `"T-A"`, `"new"`).with(`ngx.req.set_header("T-A", "old")`, "ngx.var.http_t_a"),
		call("ngx.req.add_header", `"T-A"`, `"new"`).with(`ngx.req.set_header("T-A", "old")`, "ngx.var.http_t_a"),
		call("ngx.req.clear_header", `"T-A"`).with(`ngx.req.set_header("T-A", "old")`, "ngx.var.http_t_a"),
		call("ngx.req.get_uri_args", "10"), call("ngx.req.get_post_args", "10").with("ngx.req.read_body()", ""),
		call("ngx.req.set_uri_args", `"b=2"`).with("", "ngx.var.args"), call("ngx.req.set_uri", `"/new"`, "false").with("", "ngx.var.uri"),
		call("ngx.req.set_body_data", `"new"`).with("", "ngx.req.get_body_data()"),
		call("ngx.resp.add_header", `"T-B"`, `"new"`).with(`ngx.header["T-B"] = "old"`, `ngx.header["T-B"]`),
	}},
	{"regex", []validCall{
		call("ngx.re.match", `"A nil"`, `"a|nil"`, `"i"`, "{pos = 1}"), call("ngx.re.find", `"A nil"`, `"(a)|nil"`, `"i"`, "{pos = 1}", "0"),
		call("ngx.re.sub", `"A nil"`, `"a|nil"`, `"x"`, `"i"`), call("ngx.re.gsub", `"A nil"`, `"a|nil"`, `"x"`, `"i"`),
		call("ngx.re.split", `"1A2i3"`, `"a|i"`, `"i"`, "nil", "2"),
	}},
	{"shared", []validCall{
		call("ngx.shared.DICT.get", dict, `"k"`).with(withEntry, ""), call("ngx.shared.DICT.ttl", dict, `"k"`), call("ngx.shared.DICT.get_keys", dict, "1"),
		call("ngx.shared.DICT.set", dict, `"k"`, "2", "100", "7").with(withEntry, theEntry), call("ngx.shared.DICT.add", dict, `"new"`, "2", "100", "7").with(withEntry, theEntry),
		call("ngx.shared.DICT.replace", dict, `"k"`, "2", "100", "7").with(withEntry, theEntry), call("ngx.shared.DICT.delete", dict, `"k"`).with(withEntry, theEntry),
		call("ngx.shared.DICT.incr", dict, `"new"`, "2", "10", "100").with(withEntry, theEntry), call("ngx.shared.DICT.expire", dict, `"k"`, "100").with(withEntry, theEntry),
		call("ngx.shared.DICT.flush_all", dict).with(withEntry, theEntry),
	}},
}

// reducedCalls are functions whose results differ between runs or servers, with an expression for the part of the result v that does not.
var reducedCalls = []struct {
	validCall
	part string
}{
	{call("os.time", "{}"), "type(v)"}, {call("ngx.re.gmatch", `"A nil"`, `"a|nil"`, `"i"`), "v()"}, {call("cjson.safe.decode", `"1"`), "v"},
	{call("ngx.req.get_headers", "10", "true"), "v.Host, v.host"}, {call("ngx.resp.get_headers", "10", "true"), `v["T-B"], v["t-b"]`},
}

// nilCases call each function with nil in place of each argument, and use nil as a key and a value of each field.
func nilCases() (cases []nginxCase) {
	add := func(name, code string) {
		cases = append(cases, nginxCase{name: "nil-" + name, target: "?a=1", body: "c=3", access: notes + code + `ngx.say(table.concat(notes, "\n"))`})
	}
	for _, group := range validCalls {
		var code strings.Builder
		for _, c := range group.calls {
			code.WriteString(c.withNil())
		}
		add(group.name, code.String())
	}
	code := `ngx.header["T-B"] = 1 `
	for _, c := range reducedCalls {
		code += strings.ReplaceAll(c.withNil(), "pcall("+c.function(), fmt.Sprintf("pcall(function(...) local v = %s(...) return %s end", c.function(), c.part))
	}
	add("reduced", code)
	code = ""
	for _, statement := range []string{
		"return ngx.var[nil]", "ngx.var[nil] = 1", "ngx.var.args = nil return ngx.var.args", "return ngx.header[nil]", "ngx.header[nil] = 1",
		"ngx.status = nil", "return ngx.ctx[nil]", "return ngx.shared[nil]",
	} {
		code += fmt.Sprintf("note(%q, pcall(function() %s end))\n", statement, statement)
	}
	add("fields", code)
	return cases
}

func TestNilCases_CoverEachFunction(t *testing.T) {
	covered := map[string]int{}
	for _, group := range validCalls {
		for _, c := range group.calls {
			covered[c.member] = len(c.args)
		}
	}
	for _, c := range reducedCalls {
		covered[c.member] = len(c.args)
	}
	for _, m := range testAPI().members() {
		_, list, isFunction := strings.Cut(m.usage, "(")
		if name := m.path(); isFunction && list != ")" && !strings.HasPrefix(name, "apisix.") && !strings.HasPrefix(name, "resty.") && !missingInDebian.MatchString(name) {
			if want := 1 + strings.Count(list, ",") + strings.Count(m.usage, ":"); covered[name] < want {
				t.Errorf("%s is called with nil for %d of %d arguments", name, covered[name], want)
			}
		}
	}
}
