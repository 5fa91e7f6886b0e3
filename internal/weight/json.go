package weight

import (
	"bytes"
	"encoding/json"
)

// freeForm reports whether a field of an object, by its JSON or proto name, holds free-form values.
func freeForm(name string) bool {
	switch name {
	case "plugins", "vars", "metadata", "discovery_args", "discoveryArgs", "resource":
		return true
	}
	return false
}

// OfJSON weighs the body of an HTTP request. It ignores what follows a syntax error, where decoding stops too.
func OfJSON(text []byte) (w Weight) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	// open has the containers around the next token.
	type container struct{ object, atValue, free, freeValue bool }
	open := []container{{}}
	for {
		token, err := decoder.Token()
		if err != nil {
			return w
		}
		in := &open[len(open)-1]
		if token == json.Delim('}') || token == json.Delim(']') {
			open = open[:len(open)-1]
			continue
		}
		if name, isString := token.(string); isString && in.object && !in.atValue {
			in.atValue, in.freeValue = true, freeForm(name)
			continue
		}
		in.atValue = false
		if in.free {
			w.CompiledBytes += FreeValue
		} else {
			w.CompiledBytes += typedValue
		}
		if delim, opens := token.(json.Delim); opens {
			open = append(open, container{object: delim == '{', free: in.free || in.freeValue})
		}
	}
}
