package resource

import (
	"fmt"
	"net/netip"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
)

// hosts checks a list of exact and wildcard hosts, in which `*` is any host.
func (c *checker) hosts(path string, hosts []string) {
	for i, host := range hosts {
		if host != "*" {
			c.host(joinPath(path, indexSegment(i)), host, true)
		}
	}
	folded := make([]string, len(hosts))
	for i, host := range hosts {
		folded[i] = foldHost(host)
	}
	c.duplicates(path, folded)
}

// host checks a DNS name or IP address; with wildcard it may begin with `*.`.
func (c *checker) host(path, host string, wildcard bool) {
	reason, hint := hostFault(host, wildcard)
	if reason != "" {
		c.add(path, CodeInvalid, fmt.Sprintf("%s %s", quote(host), reason), hint)
	}
}

func hostFault(host string, wildcard bool) (reason, hint string) {
	name := host
	if literal, ok := strings.CutPrefix(host, "["); ok {
		literal, closed := strings.CutSuffix(literal, "]")
		if addr, err := netip.ParseAddr(literal); closed && err == nil && addr.Is6() {
			return "", ""
		}
		return "is not a valid host", "write an IPv6 address in brackets, without a port"
	}
	switch {
	case host == "":
		return "is not a valid host", "remove the empty entry"
	case host == "*" && wildcard:
		return "is not a valid host", "omit the field to match every name"
	case strings.HasPrefix(host, "*.") && wildcard:
		name = host[2:]
	case strings.Contains(host, "*"):
		if !wildcard {
			return "is not a valid host", "a wildcard is not allowed here"
		}
		return "is not a valid host", "a wildcard must be a leading `*.`, which matches one or more whole labels"
	case unreplaced(host) != "":
		return "is not a valid host", unreplaced(host)
	case strings.Contains(host, "://"):
		return "is not a valid host", "write the name only, without scheme and path"
	case strings.Contains(host, "/"):
		return "is not a valid host", "write the name only, without a path"
	case strings.Contains(host, ":"):
		return "is not a valid host", "write it without a port"
	}
	if len(name) > 253 {
		return "is not a valid host", "a host has at most 253 characters"
	}
	for _, label := range strings.Split(strings.TrimSuffix(name, "."), ".") {
		if len(label) == 0 || len(label) > 63 {
			return "is not a valid host", "each label must have 1 to 63 characters"
		}
		for _, r := range label {
			if !(r == '-' || r == '_' || r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z') {
				return "is not a valid host", "a label may contain letters, digits, `-` and `_`; write other names in Punycode (xn--)"
			}
		}
	}
	return "", ""
}

// SplitURI splits a route's URI before its first parameter: `:name` stands for one segment
// of a path, `*` or `*name` for any text. `/a/:id/b` is `/a/` and `:id/b`. Without one,
// parameters is empty; a `*` that ends the URI is none.
func SplitURI(uri string) (literal, parameters string) {
	for at := 0; at < len(uri); {
		segment, _, more := strings.Cut(uri[at:], "/")
		if len(segment) > 1 && (segment[0] == ':' || segment[0] == '*') || segment == "*" && more {
			return uri[:at], uri[at:]
		}
		at += len(segment) + 1
	}
	return uri, ""
}

// uri checks the path of a route.
func (c *checker) uri(path, uri string) {
	switch plain := withColons(uri); {
	case !strings.HasPrefix(uri, "/"):
		c.add(path, CodeInvalid, fmt.Sprintf("%s does not begin with /", quote(uri)), "")
	case hasStrayStar(uri):
		c.add(path, CodeInvalid, fmt.Sprintf("%s has a * that is neither at the end nor at the start of a segment", quote(uri)), "for other patterns use vars: [[\"uri\", \"~~\", \"...\"]]")
	case plain != uri:
		c.add(path, CodeUnsupported, quote(uri)+" has a parameter in braces, which would be taken literally", "write "+plain)
	case !isNormal(strings.TrimSuffix(uri, "*"), strings.HasSuffix(uri, "*")):
		c.add(path, CodeInvalid, quote(uri)+" matches no request: data planes normalize `//`, `/./` and `/../` before matching", "write the path without them")
	default:
		c.pathText(path, uri)
	}
}

// hasStrayStar reports whether a `*` stands where it is no parameter and no prefix's end.
func hasStrayStar(uri string) bool {
	literal, parameters := SplitURI(uri)
	if parameters == "" {
		return strings.Contains(strings.TrimSuffix(literal, "*"), "*")
	}
	return strings.Contains(literal, "*") || slices.ContainsFunc(strings.Split(strings.TrimSuffix(parameters, "*"), "/"), func(segment string) bool {
		return !strings.HasPrefix(segment, ":") && strings.LastIndexByte(segment, '*') > 0
	})
}

// isNormal reports whether requests can have a path, or one that begins so.
func isNormal(path string, prefix bool) bool {
	segments := strings.Split(path, "/")
	if prefix {
		segments = segments[:len(segments)-1] // more may follow in the last one
	}
	return !strings.Contains(path, "//") && !slices.Contains(segments, ".") && !slices.Contains(segments, "..")
}

// withColons writes the parameters of a URI that stand in braces, `{id}`, as `:id`.
func withColons(uri string) string {
	if !strings.Contains(uri, "/{") {
		return uri
	}
	segments := strings.Split(uri, "/")
	for i, s := range segments {
		if strings.HasPrefix(s, "{") && strings.HasSuffix(s, "}") {
			segments[i] = ":" + s[1:len(s)-1]
		}
	}
	return strings.Join(segments, "/")
}

func (c *checker) pathPrefix(path, prefix string) {
	switch {
	case prefix == "":
	case !strings.HasPrefix(prefix, "/"):
		c.add(path, CodeInvalid, fmt.Sprintf("%s does not begin with /", quote(prefix)), "")
	case strings.Contains(prefix, "*"):
		c.add(path, CodeInvalid, fmt.Sprintf("%s contains a *", quote(prefix)), "write only the prefix; the routes match the rest")
	case !isNormal(prefix, false):
		c.add(path, CodeInvalid, quote(prefix)+" matches no request: data planes normalize `//`, `/./` and `/../` before matching", "write the path without them")
	default:
		c.pathText(path, prefix)
	}
}

// pathText checks the characters of a path.
func (c *checker) pathText(path, text string) {
	switch {
	case len(text) > maxPath:
		c.add(path, CodeTooLarge, fmt.Sprintf("the path has %d bytes; at most %d are allowed", len(text), maxPath), "")
	case strings.ContainsAny(text, "?#"):
		c.add(path, CodeInvalid, fmt.Sprintf("%s contains a ? or #", quote(text)), "match the query with vars: [[\"arg_name\", \"==\", \"...\"]]")
	case strings.ContainsFunc(text, isBlankOrControl):
		c.add(path, CodeInvalid, fmt.Sprintf("%s contains a space or control character", quote(text)), "")
	case brokenEscape.MatchString(text):
		c.add(path, CodeInvalid, fmt.Sprintf("%s has a %% that is not a valid percent-encoding: no request has such a path", quote(text)), "write % itself as %25")
	}
}

// brokenEscape finds a % without two hexadecimal digits behind it, and an escaped NUL:
// data planes refuse requests with either.
var brokenEscape = regexp.MustCompile(`%(?:00|$|[^0-9A-Fa-f]|.$|.[^0-9A-Fa-f])`)

func isBlankOrControl(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }

// maxHeader bounds the value of a configured header, in bytes, as Envoy does.
const maxHeader = 16 << 10

// HeaderFault says why no header can have the value, written as Envoy's format. It is
// empty when one can.
func HeaderFault(value string) string {
	switch {
	case strings.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }):
		return "contains a line break or another control character, which is not allowed in a header"
	case len(value) > maxHeader:
		return fmt.Sprintf("is %d bytes; data planes accept at most %d", len(value), maxHeader)
	}
	return ""
}

// address checks an IP address.
func (c *checker) address(path, addr string) {
	if _, err := netip.ParseAddr(addr); err != nil {
		c.add(path, CodeInvalid, fmt.Sprintf("%s is not an IP address", quote(addr)), "")
	}
}

// addresses checks an IP address or a CIDR range.
func (c *checker) addresses(path, addr string) {
	if !isAddressRange(addr) {
		c.add(path, CodeInvalid, fmt.Sprintf("%s is neither an IP address nor a CIDR range", quote(addr)), "for example 10.0.0.0/8")
	}
}

func isAddressRange(addr string) bool {
	if _, err := netip.ParseAddr(addr); err == nil && !strings.Contains(addr, "%") {
		return true
	}
	_, err := netip.ParsePrefix(addr)
	return err == nil
}

// duplicates reports values that stand in a list more than once.
func (c *checker) duplicates(path string, values []string) {
	if len(values) < 2 {
		return
	}
	seen := make(map[string]int, len(values))
	for i, value := range values {
		if first, taken := seen[value]; taken {
			c.add(joinPath(path, indexSegment(i)), CodeDuplicate, fmt.Sprintf("%s is already in the list, at %s", quote(value), indexSegment(first)), "remove one")
			continue
		}
		seen[value] = i
	}
}

// regexFault says what is wrong with a regular expression of RE2's syntax.
func regexFault(expression string) string {
	if _, err := syntax.Parse(expression, syntax.Perl); err != nil {
		fault, _ := err.(*syntax.Error)
		if fault == nil {
			return "is not a valid regular expression"
		}
		return "is not a valid regular expression: " + string(fault.Code)
	}
	if _, err := syntax.Parse("(?:"+expression+")", syntax.Perl); err != nil {
		return `has a \Q without its \E, which data planes refuse`
	}
	return ""
}

// foldHost is the form in which hosts are compared.
func foldHost(host string) string { return strings.TrimSuffix(strings.ToLower(host), ".") }
