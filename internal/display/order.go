package display

import (
	"strconv"
	"strings"
)

// SortKey returns a string whose bytewise order is the order of names for people: it ignores case, and compares
// numbers by value, so `api-2` precedes `API-10`. Different names can have the same key; break ties by id.
func SortKey(name string) string {
	const digits = "0123456789"
	rest := strings.ToLower(name)
	key := make([]byte, 0, len(rest)+8)
	for {
		at := strings.IndexAny(rest, digits)
		if at < 0 {
			return string(append(key, rest...))
		}
		after := strings.TrimLeft(rest[at:], digits)
		number := strings.TrimLeft(rest[at:len(rest)-len(after)], "0")
		// A number follows its length, and that its own length. A shorter number is a smaller one.
		length := strconv.Itoa(len(number))
		key = append(append(key, rest[:at]...), digits[min(len(length), 9)])
		key = append(append(key, length...), number...)
		rest = after
	}
}
