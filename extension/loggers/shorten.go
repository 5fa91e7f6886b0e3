package loggers

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// decode reads what encode wrote.
func decode(text []byte) (value any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	_ = d.Decode(&value) // see above
	return value
}

// shorten returns an entry as JSON of at most limit bytes, which must be at least 2. It truncates the
// longest strings, lists and objects first, so that a long request cannot push its status out of the log.
func shorten(text []byte, limit int) []byte {
	if len(text) <= limit {
		return text
	}
	value := decode(text)
	for n := limit / 2; ; n /= 2 {
		value = truncate(value, n)
		if text = encode(value); len(text) <= limit || n == 0 {
			return text
		}
	}
}

// truncate limits strings and names to n bytes, and lists and objects to n/4 members.
func truncate(value any, n int) any {
	switch value := value.(type) {
	case string:
		return prefix(value, n)
	case []any:
		value = value[:min(len(value), n/4)]
		for i := range value {
			value[i] = truncate(value[i], n)
		}
		return value
	case object:
		out := object{}
		for _, name := range slices.Sorted(maps.Keys(value))[:min(len(value), n/4)] {
			out[prefix(name, n)] = truncate(value[name], n)
		}
		return out
	}
	return value
}

// prefix returns the whole characters in the first n bytes of a text.
func prefix(text string, n int) string { return strings.ToValidUTF8(text[:min(len(text), n)], "") }
