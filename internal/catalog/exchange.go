package catalog

import (
	"iter"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

// Exchange is the input of [Variable.Value]: a request and, for logs, what became of it. Fields
// that are not known yet are zero.
type Exchange struct {
	// Host may have a port. Path is escaped. Query has no question mark.
	Method, Scheme, Host, Path, Query, Protocol string
	// The keys of both are in the canonical form of net/http.
	Header, ResponseHeader map[string][]string

	Client, Machine string
	Server          netip.AddrPort

	RouteID, RouteName, ServiceID, ServiceName, Consumer, RequestID string

	Start                     time.Time
	Duration                  time.Duration
	Status                    int
	Received, Sent            int64
	RequestBody, ResponseBody string

	// Node is the address of the last upstream node that was tried.
	Node         string
	Answered     bool
	NodeDuration time.Duration
}

// Cookies yields the names and values in the lines of a Cookie header, without quotes around a
// value. net/http would hide cookies with unusual characters, and all if there are many, although
// the upstream gets them.
func Cookies(lines []string) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for name, value := range RawCookies(lines) {
			if len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"' {
				value = value[1 : len(value)-1]
			}
			if !yield(name, value) {
				return
			}
		}
	}
}

// RawCookies is [Cookies] with the quotes, for code that writes the header back.
func RawCookies(lines []string) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for _, line := range lines {
			for cookie := range strings.SplitSeq(line, ";") {
				name, value, ok := strings.Cut(strings.Trim(cookie, " \t"), "=")
				if ok && !yield(strings.TrimRight(name, " \t"), value) {
					return
				}
			}
		}
	}
}

// Cookie returns the first of the [Cookies] with a name.
func Cookie(lines []string, name string) (string, bool) {
	for cookie, value := range Cookies(lines) {
		if cookie == name {
			return value, true
		}
	}
	return "", false
}

// Arguments yields the decoded names and values of a query string or form. url.ParseQuery would
// hide those with a semicolon or a bad escape, although the upstream gets them.
func Arguments(query string) iter.Seq2[string, string] {
	unescape := func(s string) string {
		if plain, err := url.QueryUnescape(s); err == nil {
			return plain
		}
		return s
	}
	return func(yield func(string, string) bool) {
		for arg := range strings.SplitSeq(query, "&") {
			if name, value, _ := strings.Cut(arg, "="); name != "" && !yield(unescape(name), unescape(value)) {
				return
			}
		}
	}
}

func argument(query, name string) string {
	for arg, value := range Arguments(query) {
		if arg == name {
			return value
		}
	}
	return ""
}
