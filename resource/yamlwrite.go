package resource

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

// JSONToYAML returns a JSON text as YAML in block style, which readers of YAML 1.1
// and 1.2 alike take for the same values.
func JSONToYAML(data []byte) ([]byte, error) {
	n, failure := parseStrictJSON(data)
	if failure != nil {
		return nil, failure
	}
	return appendYAML(nil, n), nil
}

// appendYAML appends the node as a YAML document in block style.
func appendYAML(b []byte, n *node) []byte {
	switch {
	case n.kind == mapNode && len(n.fields) > 0, n.kind == listNode && len(n.items) > 0:
		return appendBlock(b, n, 0)
	case n.kind == stringNode:
		return append(appendScalar(b, n.text), '\n')
	}
	return append(appendInline(b, n, 0), '\n')
}

// appendBlock appends a list or object that is not empty, one entry a line,
// each line indented.
func appendBlock(b []byte, n *node, indent int) []byte {
	for i, item := range n.items {
		b = appendIndent(b, indent, i == 0)
		b = append(b, "- "...)
		b = appendEntry(b, item, indent+2, true)
	}
	for i, f := range n.fields {
		b = appendIndent(b, indent, i == 0)
		if len(f.key) > maxSimpleKey {
			b = append(b, "? "...)
			b = append(appendScalar(b, f.key), '\n')
			b = appendIndent(b, indent, false)
		} else {
			b = appendScalar(b, f.key)
		}
		b = append(b, ':')
		b = appendEntry(b, f.value, indent+2, false)
	}
	return b
}

// maxSimpleKey is the length up to which a key may stand before its colon without
// a question mark.
const maxSimpleKey = 1000

// appendIndent begins a line. The first line of a block in a list has begun
// already, behind the dash.
func appendIndent(b []byte, indent int, first bool) []byte {
	if first && len(b) >= 2 && b[len(b)-1] == ' ' && b[len(b)-2] == '-' {
		return b
	}
	return append(b, strings.Repeat(" ", indent)...)
}

// appendEntry appends the value of a list's element (inList) or of a field.
func appendEntry(b []byte, n *node, indent int, inList bool) []byte {
	if n.kind == listNode && len(n.items) > 0 || n.kind == mapNode && len(n.fields) > 0 {
		if !inList {
			b = append(b, '\n')
		}
		return appendBlock(b, n, indent)
	}
	if !inList {
		b = append(b, ' ')
	}
	return append(appendInline(b, n, indent), '\n')
}

// appendInline appends a scalar or an empty list or object.
func appendInline(b []byte, n *node, indent int) []byte {
	switch n.kind {
	case stringNode:
	case numberNode:
		// Without a point YAML 1.1 takes a number with an exponent for a text.
		if i := strings.IndexAny(n.text, "eE"); i > 0 && !strings.Contains(n.text, ".") {
			return append(b, n.text[:i]+".0"+n.text[i:]...)
		}
		return append(b, n.text...)
	default:
		return appendJSON(b, n)
	}
	if lines, header, ok := literal(n.text); ok {
		b = append(b, header...)
		for _, line := range lines {
			b = append(b, '\n')
			if line != "" {
				b = append(append(b, strings.Repeat(" ", indent)...), line...)
			}
		}
		return b
	}
	return appendScalar(b, n.text)
}

// literal splits a text of several lines, such as a certificate or code, for YAML's
// literal style, when it can be told back exactly.
func literal(text string) (lines []string, header string, ok bool) {
	header = "|"
	rest, ends := strings.CutSuffix(text, "\n")
	if !ends {
		header = "|-"
	}
	lines = strings.Split(rest, "\n")
	if strings.HasSuffix(rest, "\n") {
		header = "|+"
	}
	// The first line that is not empty sets the indentation.
	first := strings.TrimLeft(rest, "\n")
	if len(lines) < 2 || first == "" || first[0] == ' ' || first[0] == '\t' ||
		strings.ContainsFunc(rest, func(r rune) bool { return !unicode.IsPrint(r) && r != '\n' && r != '\t' }) {
		return nil, "", false
	}
	return lines, header, true
}

// plainScalar matches strings that YAML reads as themselves without quotes; of
// those a number may still be one, and a word a boolean.
var plainScalar = regexp.MustCompile(`^[A-Za-z_/][A-Za-z0-9_./+*-]*( [A-Za-z0-9_./+-]+)*$|^[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+(/[0-9]+)?$|^[0-9]+(\.[0-9]+)?m?s$`)

// appendScalar appends a string, in quotes where YAML could read it as anything else.
func appendScalar(b []byte, s string) []byte {
	if plainScalar.MatchString(s) {
		switch strings.ToLower(s) {
		case "true", "false", "yes", "no", "on", "off", "y", "n", "null":
		default:
			return append(b, s...)
		}
	}
	begin := len(b)
	b = appendString(b, s)
	if !strings.ContainsFunc(s, unprintable) {
		return b
	}
	quoted := string(b[begin:])
	b = b[:begin]
	for _, r := range quoted {
		if unprintable(r) {
			b = fmt.Appendf(b, `\u%04x`, r)
		} else {
			b = append(b, string(r)...)
		}
	}
	return b
}

// unprintable are the characters that JSON writes as they are and YAML must not.
func unprintable(r rune) bool {
	return r >= 0x7f && r < 0xa0 || r == 0xfeff || r == 0xfffe || r == 0xffff
}
