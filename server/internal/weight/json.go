package weight

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
)

// freeForm reports whether a field of an object, by its JSON or proto name, holds free-form values.
func freeForm(name string) bool {
	switch name {
	case "plugins", "vars", "metadata", "discovery_args", "discoveryArgs":
		return true
	}
	return false
}

// valueContext is the kind of field that contains a JSON value, which decides its weight.
type valueContext struct {
	free    bool // in a free-form field
	deleted bool // in the key of a deletion, which stores nothing
}

// container is an open JSON object or array.
type container struct {
	object, atValue bool
	own, next       valueContext // of its values in general, and of the next one
}

// OfJSON weighs the body of an HTTP request, whose path may name a field. It ignores what follows a syntax error,
// where decoding stops too.
func OfJSON(path string, body []byte) Weight {
	_, object, _ := strings.Cut(path, "/apisix/admin/")
	free := strings.HasPrefix(object, "plugin_metadata/") || slices.ContainsFunc(strings.Split(object, "/"), freeForm)
	w := weighJSONTokens(body, valueContext{free: free})
	if strings.HasSuffix(path, "/describe-changes") {
		return w.half()
	}
	return w
}

// weighJSONTokens sums the weights of the values in text. root is the context of its outermost value.
func weighJSONTokens(text []byte, root valueContext) (w Weight) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	open := []container{{own: root, next: root}}
	for {
		token, err := decoder.Token()
		if err != nil {
			return w
		}
		in := &open[len(open)-1]
		content, isString := token.(string)
		switch {
		case token == json.Delim('}') || token == json.Delim(']'):
			open = open[:len(open)-1]
			continue
		case isString && in.object && !in.atValue:
			in.atValue, in.next = true, in.own
			if in.own.free {
				w.Bytes += uint64(len(content))
			} else {
				in.next.free, in.next.deleted = freeForm(content), in.own.deleted || content == "delete"
				if content == "put" {
					w.Objects++
				}
			}
			continue
		case in.own.free:
			w = w.Plus(Weight{Bytes: uint64(2 + len(content)), CompiledBytes: FreeValue})
		case in.own.deleted:
			w.CompiledBytes += typedValue
		default:
			w = w.Plus(Weight{Bytes: uint64(1 + len(content)), CompiledBytes: typedValue})
		}
		in.atValue = false
		if delim, opens := token.(json.Delim); opens {
			open = append(open, container{object: delim == '{', own: in.next, next: in.next})
		}
	}
}
