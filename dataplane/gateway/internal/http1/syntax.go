package http1

import (
	"net/http"
	"strings"

	"github.com/musterhq/muster/wire"
)

// ValidAuthority reports whether a text has only characters that are allowed in the host and
// port of a URL.
func ValidAuthority(s string) bool {
	for i := range len(s) {
		if c := s[i]; !wire.Unreserved(c) && strings.IndexByte("!$&'()*+,;=:[]%", c) < 0 {
			return false
		}
	}
	return s != ""
}

// ValidMethod reports whether nginx accepts a method. An upstream might take one in lower case for a
// method that another route guards.
func ValidMethod(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(c rune) bool { return (c < 'A' || c > 'Z') && c != '_' && c != '-' })
}

// IsControl reports whether c is an ASCII control character.
func IsControl(c rune) bool { return c < ' ' || c == 0x7f }

// FirstValue is Header.Get for a name that is canonical already.
func FirstValue(h http.Header, name string) string {
	if values := h[name]; len(values) > 0 {
		return values[0]
	}
	return ""
}
