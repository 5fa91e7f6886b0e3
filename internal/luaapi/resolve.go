package luaapi

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

// blanks are \s of PCRE.
const blanks = " \t\n\v\f\r"

// resolveVariables is (template, variables, escaper). It gives the text, nil, and the number of references that had a value.
// As in APISIX, a backslash keeps a $ from beginning a reference, and stays in the text.
func resolveVariables(r *Request, args values) values {
	if !lua.Truthy(lua.Arg(args, 0)) || !strings.Contains(r.text(args, 0), "$") {
		return values{lua.Arg(args, 0), nil, 0.0}
	}
	var out []byte
	rest, count := args[0].(string), 0.0
	for {
		before, after, found := strings.Cut(rest, "$")
		out, rest = r.appendText(out, before), after
		if !found {
			return values{string(out), nil, count}
		}
		var reference string
		if !strings.HasSuffix(before, `\`) {
			reference, rest = r.cutReference(after)
		}
		if reference == "" {
			out = r.appendText(out, "$")
			continue
		}
		name, fallback, hasFallback := r.splitReference(reference)
		v := r.s.Index(lua.Arg(args, 1), name)
		if v == nil && !hasFallback {
			continue
		} else if v == nil {
			v = fallback
		}
		text := r.s.ToString(v)
		if escaper := lua.Arg(args, 2); lua.Truthy(escaper) {
			text = r.s.ToString(lua.Arg(r.s.Call(escaper, text), 0))
		}
		out, count = r.appendText(out, text), count+1
	}
}

// cutReference takes what follows a $: a text in braces, or letters, digits, underscores and dots. It is empty for neither.
func (r *Request) cutReference(text string) (reference, rest string) {
	if inner, braced := strings.CutPrefix(text, "{"); braced {
		inner, rest, closed := strings.Cut(inner, "}")
		r.read(len(inner))
		if !closed || inner == "" {
			return "", text
		}
		return inner, rest
	}
	rest = strings.TrimLeft(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.")
	return text[:len(text)-len(rest)], rest
}

// splitReference reads "name ?? default". An empty default at the end is none.
func (r *Request) splitReference(reference string) (name, fallback string, hasFallback bool) {
	r.s.Step(8 + len(reference))
	r.s.Alloc(16 + 8*len(reference))
	parts := strings.Split(reference, "??")
	for i, part := range parts {
		parts[i] = strings.Trim(part, blanks)
	}
	if slices.ContainsFunc(parts[1:], func(part string) bool { return part != "" }) {
		return parts[0], parts[1], true
	}
	return parts[0], "", false
}
