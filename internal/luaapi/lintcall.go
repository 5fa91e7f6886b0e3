package luaapi

import (
	"fmt"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
)

// This file has the warnings about calls.

// call is one of a function. The arguments of a method do not include its receiver.
type call struct {
	line  int
	exprs []ast.Expr
	args  []value
}

// arg returns an argument. One that is not written is nil, unless the last can have several values.
func (c call) arg(i int) value {
	if i < len(c.args) {
		return c.args[i]
	}
	return value{isNil: len(c.exprs) == 0 || !isMultiple(c.exprs[len(c.exprs)-1])}
}

// has reports whether an argument is written, and is neither nil nor false.
func (c call) has(i int) bool {
	if i >= len(c.args) {
		return false
	}
	_, isFalse := c.exprs[i].(*ast.FalseExpr)
	return !isFalse && !c.args[i].isNil
}

func (l *linter) call(e *ast.FuncCallExpr) value {
	function, receiver := l.expression(e.Func), l.expression(e.Receiver)
	c := call{e.Line(), e.Args, l.expressions(e.Args...)}
	switch {
	case e.Receiver != nil:
		if function = l.field(e.Line(), receiver, e.Method); function.path != "" {
			return l.callAPI(function.path, c)
		} else if l.api.named["apisix.core.string."+e.Method] != nil && function.result == nil {
			return value{}
		}
		return l.callCode(function, append([]value{receiver}, c.args...))
	case function.path == "pcall" && len(c.args) > 0:
		result := l.callValue(c.args[0], call{c.line, c.exprs[1:], c.args[1:]})
		return value{second: &result}
	}
	return l.callValue(function, c)
}

func (l *linter) callValue(function value, c call) value {
	if function.path != "" {
		return l.callAPI(function.path, c)
	}
	return l.callCode(function, c.args)
}

// callCode follows a call of a function that is not muster's.
func (l *linter) callCode(function value, args []value) value {
	for i, arg := range args {
		if arg.node == nil && arg.text != "" {
			arg.node = &node{held: arg}
		}
		function.node.field(parameterField(i)).receive(arg.node)
		l.caches.unclear = l.caches.unclear || arg.cached
	}
	result := value{sort: unknownSort}
	if function.result != nil {
		result = function.result.or(value{})
	}
	result.node = function.node.field(resultField)
	return result
}

// callAPI checks a call of a member, and returns its first result.
func (l *linter) callAPI(function string, c call) value {
	if phases := l.api.phases[function]; l.scope.phase != "" && phases != nil && !slices.Contains(phases, l.scope.phase) {
		l.warn(c.line, fmt.Sprintf("%s fails in %s", function, l.scope.phase), fmt.Sprintf("its phases are %v", phases))
	}
	l.checkArguments(function, c)
	l.checkListing(function, c)
	first := c.arg(0)
	switch library, name := splitName(function); {
	case function == "require":
		return l.require(c)
	case function == "os.getenv":
		return l.getenv(c.line, first)
	case function == "assert":
		l.test(first)
		return first
	case function == "type":
		l.test(first)
	case function == "tostring", function == "tonumber": // a client can match what they make of nil
		return value{node: &node{from: []*node{first.node}}}
	case function == "pairs", function == "ipairs":
		return value{sort: first.sort, cached: first.cached, items: first.items}
	case function == "setmetatable":
		first.node.receive(c.arg(1).node.field("__index"))
		first.sort = object
		if len(c.exprs) > 0 {
			l.changeTable(c.exprs[0], first, first)
		}
		return first
	case library == cacheLibrary:
		return l.callCache(name, c)
	case name == "new" && (strings.HasPrefix(library, "resty.") || strings.HasPrefix(library, "cjson")):
		return value{path: library, sort: object}
	case (library == "table" || library == "apisix.core.table") && slices.Contains(tableChanges, name) && len(c.args) > 0:
		l.changeTable(c.exprs[0], first, c.args[len(c.args)-1])
		if name == "insert" {
			l.checkLifetime(c.exprs[0])
		}
	}
	return value{}
}

// tableChanges are the functions of table and core.table that change their first argument.
var tableChanges = []string{"clear", "insert", "insert_tail", "remove", "sort"}

// refusedArguments has, by function, the arguments that muster does not support, from 0.
var refusedArguments = map[string]struct {
	at   []int
	what string
}{
	"ngx.req.set_uri":            {[]int{1}, "a jump to another route"},
	"ngx.re.match":               {[]int{4}, "a table for the result"},
	"ngx.re.split":               {[]int{3, 5}, "a position or a table for the result"},
	"apisix.core.table.deepcopy": {[]int{1}, "options"},
}

// checkArguments warns of arguments with which a member ends the request.
func (l *linter) checkArguments(function string, c call) {
	if refused := refusedArguments[function]; slices.ContainsFunc(refused.at, c.has) {
		l.missing(c.line, function+" with "+refused.what)
	}
	first := c.arg(0)
	switch library, name := splitName(function); {
	case function == "apisix.core.request.header" && len(c.args) < 2 && c.arg(1).isNil:
		l.warn(c.line, headerUsage, "")
	case function == "apisix.core.request.header":
		l.checkForwardedFor(c.line, c.arg(1).text)
	case function == "ngx.req.set_body_data":
		l.warnUnless(aBodyRead, c.line, "ngx.req.set_body_data fails for a request without a body", "read the body first, and check it for nil")
	case slices.Contains(bodyReaders, function):
		l.defined[aBodyRead] = true
	case name == "register_var" && first.text != "" && !isOwnVariable(first.text):
		l.warn(c.line, "register_var cannot replace the variable "+first.text, "choose another name")
	case name == "register_var":
		l.defined["ctx.var."+first.text] = true
	case function == "ngx.say", function == "ngx.print", function == "ngx.flush", function == "apisix.core.response.say":
		l.defined[anAnswer] = true
	case function == "ngx.exit" && (first.path == "ngx.OK" || first.digits == "0") && l.scope.phase != HeaderFilter:
		l.warnUnless(anAnswer, c.line, "ngx.exit(ngx.OK) without an answer fails in rewrite and access", "use return to let the request continue")
	case function == "ngx.escape_uri" && !slices.Contains([]string{"", "0", "2"}, c.arg(1).digits):
		l.missing(c.line, "ngx.escape_uri with another type than 0 or 2")
	case function == "os.date" && first.text != "":
		l.checkDateFormat(c.line, first.text)
	case function == "resty.http.connect":
		l.warn(c.line, "connect opens no connection, so it does not fail for a service that is down; request does",
			"handle the error of request as that of connect")
	case function == "resty.http.request_uri":
		for _, key := range c.arg(1).keys {
			if !slices.Contains(fetchOptions, key) {
				l.missing(c.line, "the option "+key+" of request_uri")
			}
		}
	case library == "ngx.re" && strings.HasSuffix(name, "sub"):
		l.checkRegex(c, c.arg(3))
	case library == "ngx.re":
		l.checkRegex(c, c.arg(2))
	case !strings.HasSuffix(name, "_header"):
	case library == "ngx.req", library == "apisix.core.request" && first.text != "":
		l.checkRequestHeader(c.line, first.text, c.arg(1))
	case library == "apisix.core.request":
		l.checkRequestHeader(c.line, c.arg(1).text, c.arg(2))
	case library == "apisix.core.response" && len(c.args) > 1 && (first.path == "ctx" || variableName(c.exprs[0]) == "ctx"):
		l.warn(c.line, function+" takes no ctx, so it does not set this header; nor does it in APISIX", "remove the first argument")
	default:
		for _, key := range first.keys {
			l.checkResponseHeader(c.line, key, value{})
		}
		for i := 0; i < len(c.args); i += 2 {
			l.checkResponseHeader(c.line, c.args[i].text, c.arg(i+1))
		}
	}
}

// A source defines these names by writing a response, and by reading the request's body.
const (
	anAnswer  = "an answer"
	aBodyRead = "a read of the body"
)

var bodyReaders = []string{
	"ngx.req.get_body_data", "ngx.req.get_post_args",
	"apisix.core.request.get_body", "apisix.core.request.get_json_request_body_table", "apisix.core.request.get_post_args",
}

// checkListing warns of a function that would list all fields of ctx or of a table in it.
func (l *linter) checkListing(function string, c call) {
	_, name := splitName(function)
	if !slices.Contains([]string{"pairs", "next", "encode", "delay_encode", "clone", "deepcopy", "nkeys"}, name) {
		return
	}
	const hint = "read the fields that you need by their names"
	switch table := c.arg(0).path; {
	case table == "ctx":
		l.warn(c.line, function+" sees only the fields of ctx that code has set; in APISIX it sees all", hint)
	case table == "ctx.var":
		l.warn(c.line, function+" sees no fields of ctx.var; in APISIX it sees the variables that have been read", hint)
	case recordFields[table] != nil && name != "next":
		l.warn(c.line, fmt.Sprintf("%s sees only %s of %s; in APISIX it has more fields", function, strings.Join(recordFields[table], ", "), table), hint)
	}
}

func (l *linter) checkRequestHeader(line int, name string, v value) {
	if isPrivate(name) || among(trustedHeaders, name) || (setsFraming(name) && !v.isNil) {
		l.warn(line, "code cannot change the header "+name, referenceHint)
	}
}

func (l *linter) checkResponseHeader(line int, name string, v value) {
	if isPrivate(name) || (setsFraming(name) && !v.isNil && !among([]string{"connection", "keep-alive"}, name)) {
		l.warn(line, "code cannot change the header "+name, referenceHint)
	}
}

// setsFraming reports whether a header belongs to the connection. Changes of the length are ignored.
func setsFraming(name string) bool {
	return among(framingHeaders, name) && !among([]string{"content-length"}, name)
}

func (l *linter) checkDateFormat(line int, format string) {
	for i := 0; i < len(format)-1; i++ {
		if format[i] == '%' {
			if i++; dateLayouts[format[i]] == "" && !strings.Contains("swu", format[i:i+1]) {
				l.missing(line, format[i-1:i+1]+" in os.date")
			}
		}
	}
}

func (l *linter) require(c call) value {
	line, name := c.line, c.arg(0).text
	plugin := strings.TrimPrefix(name, pluginPrefix)
	library, exists := l.libraries[plugin]
	switch {
	case name == "", !Reserved(plugin) && !isLiteral(c.exprs[0]): // only a literal name delivers a library
		l.warn(line, "the name of a module is not literal", "only built-in modules can be required in this way")
	case l.api.builtIn(name) != nil:
		return value{path: name}
	case Reserved(plugin):
		l.warn(line, "the module "+name+" is not available in muster; code fails where it uses the module", referenceHint)
	case l.source.Name == "":
		l.warn(line, "an inline function cannot require "+name+"; code fails where it uses the module", "move the code into a custom plugin")
	case !exists:
		l.warn(line, "the module "+name+" is neither built in nor a custom plugin; code fails where it uses the module", "if it is a library of yours, add "+plugin+" to custom_plugins")
	default:
		if l.exports[plugin] == nil {
			l.lint(library) // for what it returns; its warnings are its own
		}
		return value{node: l.exports[plugin], sort: unknownSort}
	}
	return value{sort: unknownSort}
}

func isLiteral(e ast.Expr) bool {
	_, is := literal(e)
	return is
}

func (l *linter) checkRegex(c call, options value) {
	patterns := c.arg(1).choices
	if c.arg(1).constant {
		patterns = []string{c.arg(1).text}
	}
	for i := 0; i < len(patterns) && l.regexBudget >= 0; i++ {
		key := newRegexKey(patterns[i], options.text)
		if l.regexBudget -= key.parseCost() + maxRegexSize; l.regexBudget < 0 {
			return
		}
		if _, err := compileRegex(key); err != nil {
			l.warn(c.exprs[1].Line(), fmt.Sprintf("muster cannot run this regular expression: %v", err), re2Hint)
		}
	}
}
