package resource

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// This file reads Lua source from files, and finds its lines there.

// listing is a source whose lines are those of a file, after offset others.
type listing struct {
	file, source string
	offset       int
}

func (d *fileDecoder) customPlugin(n *node, c *cursor) {
	p := &musterv1.CustomPlugin{}
	var file *node
	var fileAt *cursor
	d.message(p.ProtoReflect(), n, c, extras{"file": later(&file, &fileAt)})
	if file != nil {
		p.Source = d.sourceFile(file, fileAt, n.get("source") != nil)
	}
	if p.GetId() == "" && c.place.silent("id") {
		d.report(&cursor{parent: c, seg: "name"}, n.at, CodeRequired, "a custom plugin needs a name", "")
	}
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_CustomPlugin{CustomPlugin: p}}, n, c)
}

// sourceFile returns the text of the file that n names, or "" after a problem.
func (d *fileDecoder) sourceFile(n *node, c *cursor, hasSource bool) string {
	n.public, c.place = true, c.parent.place.child("source", n.at)
	switch {
	case n.kind != stringNode:
		d.mismatch(c, n, "a string", false)
	case hasSource:
		d.report(c, n.at, CodeConflict, "file and source are mutually exclusive", "keep one of them")
	case d.readSource == nil:
		d.report(c, n.at, CodeUnsupported, "other files cannot be read here", "write the code in `source`")
	default:
		name, data, err := d.readSource(n.text)
		if err != nil {
			d.report(c, n.at, CodeInvalid, err.Error(), "")
			return ""
		}
		data, failure := readText(data)
		if failure != nil {
			d.report(c, n.at, failure.code, fmt.Sprintf("%s:%d: %s", name, failure.at.line, failure.message), failure.hint)
			return ""
		}
		if c.place != nil {
			c.place.code = &listing{file: name, source: string(data)}
		}
		return string(data)
	}
	return ""
}

// noteSource records where the lines of a source are, if the text has each on a line of its own.
func (d *decoder) noteSource(n *node, c *cursor) {
	if n.block && c.place != nil {
		c.place.code = &listing{file: d.src.name, source: n.text, offset: int(n.at.line)}
	}
}

// AtLine returns the message of a problem at a line of Lua source. [Positions.Locate] turns the line into a place in a
// file, also when the problem comes from a server.
func AtLine(line int, message string) string {
	if line <= 0 {
		return message
	}
	return fmt.Sprintf("line %d: %s", line, message)
}

// locate moves a problem with a message from [AtLine] to its line. l may be nil. The excerpt has only lines of the source,
// because those around a block may hold secrets.
func (l *listing) locate(p *Problem) {
	rest, prefixed := strings.CutPrefix(p.Message, "line ")
	number, message, _ := strings.Cut(rest, ": ")
	line, err := strconv.Atoi(number)
	if l == nil || !prefixed || err != nil || line < 1 {
		return
	}
	lines := strings.Split(strings.TrimSuffix(l.source, "\n"), "\n")
	line = min(line, len(lines)) // an unfinished block is reported after the last line
	p.File, p.Line, p.Column, p.Message, p.Excerpt = l.file, l.offset+line, 1, message, ""
	if strings.Contains(l.source, privateKeyMark) {
		return
	}
	var excerpt []string
	for i := max(1, line-excerptLines); i <= line; i++ {
		marker := " "
		if i == line {
			marker = ">"
		}
		excerpt = append(excerpt, fmt.Sprintf("%s %*d | %.*s", marker, len(strconv.Itoa(p.Line)), l.offset+i, maxExcerptWidth, Printable(lines[i-1])))
	}
	p.Excerpt = strings.Join(excerpt, "\n")
}

// Printable returns a text that Lua code chose as one line of UTF-8, without characters that a terminal would obey.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\r' || r == '\t':
			return ' '
		case IsUnprintable(r) || IsBidiControl(r):
			return utf8.RuneError
		}
		return r
	}, text)
}
