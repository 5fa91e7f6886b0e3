package luaapi

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

// pluginPrefix may precede the name of a custom plugin in a require.
const pluginPrefix = "apisix.plugins."

// Facts is what the tokens of a source show. Code that computes the name of a function escapes them.
type Facts struct {
	// Requires has the custom plugins that the source names in a literal require, sorted.
	Requires []string
	// Sets has http_NAME for each literal request header that the source sets or clears, http_ if one is not
	// literal, and args if it changes the query; sorted.
	Sets []string
	// ReadsBody is set if it reads or replaces the request's body.
	ReadsBody bool
	// SetsPath is set if it changes the path that the upstream gets.
	SetsPath bool
}

var bodyNames = []string{"read_body", "get_body", "get_body_data", "set_body_data", "get_post_args", "get_json_request_body_table", "request_body"}

// tokens gives empty tokens beyond its ends.
type tokens []lua.Token

func (t tokens) at(i int) lua.Token {
	if i < 0 || i >= len(t) {
		return lua.Token{Kind: lua.Symbol}
	}
	return t[i]
}

// is reports whether a token is one of some names or symbols.
func (t tokens) is(i int, texts ...string) bool {
	return t.at(i).Kind != lua.String && slices.Contains(texts, t.at(i).Text)
}

// literal returns the string that is the whole argument at an index.
func (t tokens) literal(i int) (string, bool) {
	return t.at(i).Text, t.at(i).Kind == lua.String && (t.is(i+1, ",", ")") || !t.is(i-1, "(", ","))
}

// Scan takes linear time, and runs nothing.
func Scan(source string) Facts {
	var facts Facts
	t, requires, sets := tokens(slices.Collect(lua.Tokens(source))), map[string]bool{}, map[string]bool{}
	for i, token := range t {
		// A name counts in a.name, a["name"] and as a variable. next is what follows it.
		next := i + 1
		if token.Kind == lua.String && t.is(i-1, "[") && t.is(next, "]") {
			next++
		} else if token.Kind != lua.Name {
			continue
		}
		argument := next
		if t.is(next, "(") {
			argument++
		}
		switch name := token.Text; name {
		case "require":
			if t.is(next, ",") && t.is(i-2, "pcall") {
				argument++
			}
			if module, ok := t.literal(argument); ok && !Reserved(strings.TrimPrefix(module, pluginPrefix)) {
				requires[strings.TrimPrefix(module, pluginPrefix)] = true
			}
		case "set_header", "add_header", "clear_header":
			if !t.is(i-2, "response", "resp", "ngx_resp") {
				sets["http_"+t.headerName(i, argument)] = true
			}
		case "set_uri_args":
			sets["args"] = true
		case "set_uri":
			facts.SetsPath = true
		case "args", "upstream_uri":
			assignsField := t.is(next, "=") && t.is(i-1, ".", "[")
			assignsVariable := assignsField && (name != "args" || strings.HasSuffix(t.at(i-2).Text, "var"))
			// One of several targets of an assignment is followed by a comma.
			amongTargets := name != "args" && t.is(next, ",")
			if assignsVariable || amongTargets {
				sets["args"], facts.SetsPath = true, facts.SetsPath || name != "args"
			}
		default:
			facts.ReadsBody = facts.ReadsBody || strings.HasPrefix(name, "post_arg_") || (slices.Contains(bodyNames, name) && t.is(i-1, ".", "["))
		}
	}
	facts.Requires, facts.Sets = slices.Sorted(maps.Keys(requires)), slices.Sorted(maps.Keys(sets))
	return facts
}

// headerName returns the header that a call sets, as in the name of a variable, or "" if it is not literal.
func (t tokens) headerName(function, argument int) string {
	if t.is(argument, "ctx", "api_ctx", "nil") && t.is(argument-1, "(") && t.is(argument+1, ",") && t.is(argument+3, ",") && !t.is(function-2, "req") {
		argument += 2
	}
	if name, ok := t.literal(argument); ok {
		return strings.ReplaceAll(strings.ToLower(name), "-", "_")
	}
	return ""
}
