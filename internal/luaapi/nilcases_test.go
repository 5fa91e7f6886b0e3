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

func nilCall(member string, args ...string) validCall { return validCall{member: member, args: args} }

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
		return "(select(1, require))"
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
		nilCall("require", `"cjson"`), nilCall("print", `"a"`), nilCall("ngx.log", "ngx.INFO", `"a"`), nilCall("os.getenv", `"NONE"`), nilCall("ngx.exit", "200"),
		nilCall("table.new", "1", "1"), nilCall("table.clear", "{1}"), nilCall("table.clone", "{1}"), nilCall("table.nkeys", "{1}"), nilCall("table.isempty", "{1}"), nilCall("table.isarray", "{1}"),
		nilCall("ngx.http_time", "1"), nilCall("ngx.cookie_time", "1"), nilCall("ngx.parse_http_time", `"x"`), nilCall("os.date", `"!%%"`, "1"),
		nilCall("ngx.print", `"a"`, `"b"`), nilCall("ngx.say", `"a"`, `"b"`),
	}},
	{"redirect", []validCall{nilCall("ngx.redirect", `"https://example.org/"`, "301")}},
	{"texts", []validCall{
		nilCall("ngx.encode_base64", `"a"`, "true"), nilCall("ngx.decode_base64", `"YQ"`), nilCall("ngx.base64.encode_base64url", `"a"`), nilCall("ngx.base64.decode_base64url", `"YQ"`),
		nilCall("ngx.escape_uri", `"a/ b"`, "0"), nilCall("ngx.unescape_uri", `"%41"`), nilCall("ngx.encode_args", "{a = 1}"), nilCall("ngx.decode_args", `"a=1"`, "10"),
		nilCall("ngx.md5", `"a"`), nilCall("ngx.md5_bin", `"a"`), nilCall("ngx.sha1_bin", `"a"`), nilCall("ngx.hmac_sha1", `"k"`, `"a"`), nilCall("ngx.crc32_short", `"a"`), nilCall("ngx.crc32_long", `"a"`),
		nilCall("cjson.encode", "1"), nilCall("cjson.decode", `"1"`), nilCall("cjson.safe.encode", "1"),
	}},
	{"request", []validCall{
		nilCall("ngx.req.set_header", `"T-A"`, `"new"`).with(`ngx.req.set_header("T-A", "old")`, "ngx.var.http_t_a"),
		nilCall("ngx.req.add_header", `"T-A"`, `"new"`).with(`ngx.req.set_header("T-A", "old")`, "ngx.var.http_t_a"),
		nilCall("ngx.req.clear_header", `"T-A"`).with(`ngx.req.set_header("T-A", "old")`, "ngx.var.http_t_a"),
		nilCall("ngx.req.get_uri_args", "10"), nilCall("ngx.req.get_post_args", "10").with("ngx.req.read_body()", ""),
		nilCall("ngx.req.set_uri_args", `"b=2"`).with("", "ngx.var.args"), nilCall("ngx.req.set_uri", `"/new"`, "false").with("", "ngx.var.uri"),
		nilCall("ngx.req.set_body_data", `"new"`).with("", "ngx.req.get_body_data()"),
		nilCall("ngx.resp.add_header", `"T-B"`, `"new"`).with(`ngx.header["T-B"] = "old"`, `ngx.header["T-B"]`),
	}},
	{"regex", []validCall{
		nilCall("ngx.re.match", `"A nil"`, `"a|nil"`, `"i"`, "{pos = 1}"), nilCall("ngx.re.find", `"A nil"`, `"(a)|nil"`, `"i"`, "{pos = 1}", "0"),
		nilCall("ngx.re.sub", `"A nil"`, `"a|nil"`, `"x"`, `"i"`), nilCall("ngx.re.gsub", `"A nil"`, `"a|nil"`, `"x"`, `"i"`),
		nilCall("ngx.re.split", `"1A2i3"`, `"a|i"`, `"i"`, "nil", "2"),
	}},
	{"shared", []validCall{
		nilCall("ngx.shared.DICT.get", dict, `"k"`).with(withEntry, ""), nilCall("ngx.shared.DICT.ttl", dict, `"k"`), nilCall("ngx.shared.DICT.get_keys", dict, "1"),
		nilCall("ngx.shared.DICT.set", dict, `"k"`, "2", "100", "7").with(withEntry, theEntry), nilCall("ngx.shared.DICT.add", dict, `"new"`, "2", "100", "7").with(withEntry, theEntry),
		nilCall("ngx.shared.DICT.replace", dict, `"k"`, "2", "100", "7").with(withEntry, theEntry), nilCall("ngx.shared.DICT.delete", dict, `"k"`).with(withEntry, theEntry),
		nilCall("ngx.shared.DICT.incr", dict, `"new"`, "2", "10", "100").with(withEntry, theEntry), nilCall("ngx.shared.DICT.expire", dict, `"k"`, "100").with(withEntry, theEntry),
		nilCall("ngx.shared.DICT.flush_all", dict).with(withEntry, theEntry),
	}},
}

// reducedCalls are functions whose results differ between runs or servers, with an expression for the part of the result v that does not.
var reducedCalls = []struct {
	validCall
	part string
}{
	{nilCall("os.time", "{}"), "type(v)"}, {nilCall("ngx.re.gmatch", `"A nil"`, `"a|nil"`, `"i"`), "v()"}, {nilCall("cjson.safe.decode", `"1"`), "v"},
	{nilCall("ngx.req.get_headers", "10", "true"), "v.Host, v.host"}, {nilCall("ngx.resp.get_headers", "10", "true"), `v["T-B"], v["t-b"]`},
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
