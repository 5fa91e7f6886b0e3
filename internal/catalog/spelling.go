package catalog

import (
	"maps"
	"slices"
	"strings"
)

// To nginx, and to upstreams behind CGI, WSGI or PHP, the headers Tenant-Id and tenant_id are the
// same. These functions are the only place that knows it.

// maxSeparators is the number of dashes and underscores up to which [Spellings] lists every mixture.
const maxSeparators = 3

// oneSpelling lists the headers that have no other spelling: nginx reads User-Agent by its exact
// name, and data planes remove the other spellings of the rest from every request.
var oneSpelling = []string{
	"user-agent", "x-consumer-custom-id", "x-consumer-username", "x-credential-identifier", "x-envoy-external-address",
	"x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-real-ip",
}

// Dashed returns a header name in lower case, with dashes for underscores.
func Dashed(name string) string { return strings.ReplaceAll(strings.ToLower(name), "_", "-") }

// Spellings lists the headers that `http_NAME` stands for, in lower case. The first has only dashes,
// the second only underscores. Mixtures follow for names of up to four words.
func Spellings(name string) []string {
	name = Dashed(name)
	n := strings.Count(name, "-")
	if n == 0 || slices.Contains(oneSpelling, name) || strings.HasPrefix(name, "x-muster-") {
		return []string{name}
	}
	all := []string{name, strings.ReplaceAll(name, "-", "_")}
	for mixture := 1; n <= maxSeparators && mixture < 1<<n-1; mixture++ {
		spelling, bits := []byte(name), mixture
		for i, c := range spelling {
			if c == '-' {
				spelling[i], bits = "-_"[bits&1], bits>>1
			}
		}
		all = append(all, string(spelling))
	}
	return all
}

// SameHeader reports whether an upstream could take one header name for the other: they differ only
// in case, and in characters other than letters and digits.
func SameHeader(a, b string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range len(a) {
		if foldByte(a[i]) != foldByte(b[i]) {
			return false
		}
	}
	return true
}

func foldByte(c byte) byte {
	switch {
	case 'A' <= c && c <= 'Z':
		return c + 'a' - 'A'
	case 'a' <= c && c <= 'z', '0' <= c && c <= '9':
		return c
	}
	return '-'
}

// RemoveHeader removes a header in every spelling. A plugin calls it before it sets a header that
// upstreams trust.
func RemoveHeader(header map[string][]string, name string) {
	maps.DeleteFunc(header, func(key string, _ []string) bool { return SameHeader(key, name) })
}

// headerLines returns the lines of a header in all its spellings, those of the dashed one first.
func headerLines(header map[string][]string, name string) []string {
	var lines, others []string
	for key, values := range header {
		switch {
		case !SameHeader(key, name):
		case strings.EqualFold(key, Dashed(name)):
			lines = append(lines, values...)
		default:
			others = append(others, key)
		}
	}
	slices.Sort(others)
	for _, key := range others {
		lines = append(lines, header[key]...)
	}
	return lines
}

// headerValue joins the lines as nginx does. The result does not tell which spelling was sent,
// although upstreams may read only one.
func headerValue(header map[string][]string, name string) string {
	if strings.EqualFold(name, "cookie") {
		return strings.Join(headerLines(header, name), "; ")
	}
	return strings.Join(headerLines(header, name), ", ")
}
