package compile

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/musterhq/muster/wire"
)

const hexDigits = "0123456789ABCDEF"

// requestPath returns a path in the one spelling in which paths are compared: what may
// stand in a path is raw, everything else escaped with upper-case digits, and an escaped
// slash is a slash.
func requestPath(path string) string {
	plain := true
	for i := range len(path) {
		plain = plain && pathByte(path[i])
	}
	if plain {
		return path
	}
	var b strings.Builder
	for i := 0; i < len(path); i++ {
		c := path[i]
		if c == '%' {
			if n, err := strconv.ParseUint(path[i+1:min(i+3, len(path))], 16, 8); err == nil && i+2 < len(path) {
				c = byte(n)
				i += 2
			}
		}
		switch {
		case c == '\\':
			b.WriteByte('/')
		case pathByte(c):
			b.WriteByte(c)
		default:
			b.WriteString(string([]byte{'%', hexDigits[c>>4], hexDigits[c&15]}))
		}
	}
	return b.String()
}

// spellings is a regex of the ways in which requests carry a path that requestPath
// returned. Envoy settles some of them; the reserved characters, and the case of hex
// digits, stay as clients wrote them.
func spellings(path string) string {
	var b strings.Builder
	for i := 0; i < len(path); i++ {
		switch c := path[i]; {
		case c == '%':
			b.WriteString("%" + hexForm(path[i+1]) + hexForm(path[i+2]))
			i += 2
		case strings.IndexByte(wire.ReservedPathBytes, c) >= 0:
			b.WriteString("(?:" + regexp.QuoteMeta(string(rune(c))) + "|" + escaped(c) + ")")
		default:
			b.WriteString(regexp.QuoteMeta(string(rune(c))))
		}
	}
	return b.String()
}

// hasSpellings reports whether requests may carry the path in more than one way.
func hasSpellings(path string) bool {
	for i := 0; i < len(path); i++ {
		switch c := path[i]; {
		case strings.IndexByte(wire.ReservedPathBytes, c) >= 0, c == '%' && (path[i+1] > '9' || path[i+2] > '9'):
			return true
		case c == '%':
			i += 2
		}
	}
	return false
}

// withoutParameters is the path as virtual hosts are found by it: without what stands
// behind a `;` in its segments.
func withoutParameters(path string) string {
	if !strings.Contains(path, ";") {
		return path
	}
	segments := strings.Split(path, "/")
	for i, s := range segments {
		segments[i], _, _ = strings.Cut(s, ";")
	}
	return strings.Join(segments, "/")
}

// written is a regex of the ways in which clients may write one of the values in a
// query. Letters and digits have no escape here, since each would make the regex
// five times as long: see conditions.addUnclear.
func written(values []string) string {
	forms := make([]string, len(values))
	for i, v := range values {
		var b strings.Builder
		for _, c := range v {
			raw := regexp.QuoteMeta(string(c))
			switch {
			case c < 0x80 && wire.Unreserved(byte(c)) && !strings.ContainsRune("-._~", c):
				b.WriteString(raw)
				continue
			case strings.ContainsRune("&+%", c): // raw they mean something else
				raw = ""
			case c == ' ':
				raw = `\+|`
			default:
				raw += "|"
			}
			b.WriteString("(?:" + raw)
			for _, part := range []byte(string(c)) {
				b.WriteString(escaped(part))
			}
			b.WriteString(")")
		}
		forms[i] = b.String()
	}
	return strings.Join(forms, "|")
}

// disguised is a regex of the spellings of a query parameter's name that have an escape where none
// is needed. It also matches other names of that length with the same beginning.
func disguised(name string) string {
	regex := "#" // no request has one
	for i := len(name) - 1; i >= 0; i-- {
		regex = written([]string{name[i : i+1]}) + regex
		if wire.Unreserved(name[i]) {
			regex = "(?:" + regex + "|" + escaped(name[i]) + "(?:[^%=&]|%..){" + strconv.Itoa(len(name)-i-1) + "})"
		}
	}
	return regex
}

// beforeFirst is a regex of what precedes the first parameter with a name in a query.
func beforeFirst(name string) string {
	other := `[^=&][^&]*` // a longer name
	for i := len(name) - 1; i >= 0; i-- {
		c := regexp.QuoteMeta(name[i : i+1])
		other = "(?:[^&" + c + "][^&]*|" + c + other + ")?"
	}
	return "(?:" + other + "&)*"
}

// escaped is a regex of a byte's escape, with hex digits in either case.
func escaped(c byte) string { return "%" + hexForm(hexDigits[c>>4]) + hexForm(hexDigits[c&15]) }

func hexForm(digit byte) string {
	if digit > '9' {
		return "[" + string(rune(digit)) + string(rune(digit|0x20)) + "]"
	}
	return string(rune(digit))
}

// pathByte reports whether a byte may stand in a path as it is.
func pathByte(c byte) bool {
	return wire.Unreserved(c) || c == '/' || strings.IndexByte(wire.ReservedPathBytes, c) >= 0
}
