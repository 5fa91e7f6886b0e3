package resource

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// stretch is a part of a line: from the column col up to end.
type stretch struct{ col, end int32 }

// index notes what excerpts may show: keys, and values that the decoder found
// to be public and nowhere to be secret.
func (s *source) index() {
	s.lines = bytes.Split(s.data, []byte("\n"))
	s.shown, s.offsets = map[int32][]stretch{}, map[int32][]int32{}
	for i, line := range s.lines {
		if len(line) > offsetStep {
			s.offsets[int32(i+1)] = stepOffsets(line)
		}
	}
	if s.root == nil {
		return
	}
	seen := map[*node]bool{}
	var visit func(n *node)
	visit = func(n *node) {
		if seen[n] {
			return
		}
		seen[n] = true
		if n.isScalar() {
			if n.public && !n.secret && !swallows(n.text) {
				s.show(n.at, n.text, n.kind)
			}
			return
		}
		for _, item := range n.items {
			visit(item)
		}
		for _, f := range n.fields {
			if !f.hidden && isName(f.key) {
				s.show(f.at, f.key, stringNode)
			}
			visit(f.value)
		}
	}
	visit(s.root)
	for _, stretches := range s.shown {
		slices.SortFunc(stretches, func(a, b stretch) int { return int(a.col - b.col) })
	}
}

// offsetStep is the number of characters between two of a line's offsets.
const offsetStep = 32

// stepOffsets returns the offset of every offsetStep-th character of a line.
func stepOffsets(line []byte) []int32 {
	offsets := make([]int32, 0, len(line)/offsetStep+1)
	for at := 0; at < len(line); at += prefixLength(line[at:], offsetStep) {
		offsets = append(offsets, int32(at))
	}
	return offsets
}

// prefixLength returns the bytes that the first characters of a text take.
func prefixLength(text []byte, characters int) (length int) {
	for ; characters > 0 && length < len(text); characters-- {
		_, size := utf8.DecodeRune(text[length:])
		length += size
	}
	return length
}

// after returns a line without its first characters, at a cost that does not depend on their number.
func (s *source) after(number int32, characters int) []byte {
	line := s.lines[number-1]
	if offsets := s.offsets[number]; offsets != nil {
		step := min(max(0, characters)/offsetStep, len(offsets)-1)
		line, characters = line[offsets[step]:], characters-step*offsetStep
	}
	return line[prefixLength(line, characters):]
}

// show lets excerpts show the scalar that begins at a place, provided that it is
// there and ends on its first line. What stands beside it may be a secret.
func (s *source) show(at point, text string, kind nodeKind) {
	if at.line < 1 || int(at.line) > len(s.lines) {
		return
	}
	rest := s.after(at.line, int(at.col-1))
	before := len(rest)
	for len(rest) > 0 && (rest[0] == '&' || rest[0] == '!') { // an anchor or a tag
		blank := bytes.IndexByte(rest, ' ')
		if blank < 0 {
			return
		}
		rest = bytes.TrimLeft(rest[blank:], " ")
	}
	length := scalarLength(rest, text, kind)
	if length == 0 {
		return
	}
	end := at.col + int32(before-len(rest)) + int32(utf8.RuneCount(rest[:length]))
	s.shown[at.line] = append(s.shown[at.line], stretch{at.col, end})
}

// inLiteral tells the characters of numbers, booleans and nulls as texts write them.
func inLiteral(r rune) bool {
	return r < utf8.RuneSelf && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-+.~_", r))
}

// scalarLength returns the length of the scalar with which a line goes on, 0 when
// that is another or does not end there.
func scalarLength(line []byte, text string, kind nodeKind) int {
	switch {
	case len(line) == 0:
	case line[0] == '"' || line[0] == '\'':
		for i := 1; i < len(line); i++ {
			switch {
			case line[i] == '\\' && line[0] == '"', line[i] == '\'' && line[0] == '\'' && i+1 < len(line) && line[i+1] == '\'':
				i++
			case line[i] == line[0]:
				return i + 1
			}
		}
	case kind != stringNode:
		return len(line) - len(bytes.TrimLeftFunc(line, inLiteral))
	case bytes.HasPrefix(line, []byte(text)):
		return len(text)
	}
	return 0
}

// excerptLines is how many lines an excerpt shows before the one that it is about.
const excerptLines = 2

const (
	// maxExcerptWidth bounds a shown line, in characters.
	maxExcerptWidth = 120
	// windowWidth bounds the characters of a line that an excerpt looks at, so that a problem costs the same on a line of any length.
	// It leaves room for what masks shorten.
	windowWidth = 2 * maxExcerptWidth
)

// excerpt shows the line, those before it and a caret below the column. What may
// be secret is masked: every value and comment that is not known to be public.
func (s *source) excerpt(at point) string {
	s.once.Do(s.index)
	if at.line < 1 || int(at.line) > len(s.lines) {
		return ""
	}
	var b strings.Builder
	width := len(fmt.Sprint(at.line))
	first := max(1, at.line-excerptLines)
	for line := first; line <= at.line; line++ {
		text, caret := s.mask(line, at.col)
		marker := " "
		if line == at.line {
			marker = ">"
		}
		fmt.Fprintf(&b, "%s %*d | %s\n", marker, width, line, text)
		if line == at.line {
			fmt.Fprintf(&b, "  %*s | %*s^", width, "", caret, "")
		}
	}
	return b.String()
}

// window returns the line, or of a long one what surrounds the column. It also returns how many
// characters stand before the window, and whether any follow it.
func (s *source) window(number, col int32) (line string, from int32, cut bool) {
	length := len(s.offsets[number]) * offsetStep // rounded up
	low := max(0, min(int(col)-windowWidth/2, length-windowWidth))
	rest := s.after(number, low)
	end := prefixLength(rest, windowWidth)
	return string(rest[:end]), int32(low), end < len(rest)
}

// mask returns the line as it may be shown and how many characters of it stand
// before the column col. Spans that may be shown are copied; of what lies
// between them blanks and punctuation stay and the rest becomes `***`.
func (s *source) mask(number, col int32) (string, int) {
	line, from, cut := s.window(number, col)
	text := []rune(strings.TrimRight(strings.ReplaceAll(line, "\t", " "), "\r\n"))
	col -= from
	allowed := make([]bool, len(text))
	spans := s.shown[number]
	if s.root == nil {
		spans = schemaWords(string(s.lines[number-1]))
	}
	first, _ := slices.BinarySearchFunc(spans, from+1, func(s stretch, col int32) int { return int(s.end - col) })
	for _, part := range spans[first:] {
		if int(part.col-1-from) >= len(text) {
			break
		}
		for i := max(0, part.col-1-from); i < part.end-1-from && int(i) < len(text); i++ {
			allowed[i] = true
		}
	}
	out := make([]rune, 0, len(text))
	caret := -1
	for i := 0; i < len(text); {
		if caret < 0 && i >= int(col)-1 {
			caret = len(out)
		}
		if allowed[i] {
			out = append(out, text[i])
			i++
			continue
		}
		end := i
		for end < len(text) && !allowed[end] {
			end++
		}
		// The gap text[i:end]: keep the punctuation at both of its ends. An end of the window may be inside of a secret.
		head := i
		for (i > 0 || from == 0) && head < end && isPunctuation(text[head]) {
			head++
		}
		tail := end
		for (end < len(text) || !cut) && tail > head && isPunctuation(text[tail-1]) {
			tail--
		}
		if end > tail && text[tail] == '}' && slices.Contains(text[head:tail], '{') { // it ends a placeholder, such as ${KEY}
			tail++
		}
		if caret < 0 && int(col)-1 < end {
			switch at := int(col) - 1; {
			case at <= head:
				caret = len(out) + at - i
			case at < tail:
				caret = len(out) + head - i
			}
		}
		out = append(out, text[i:head]...)
		if head < tail {
			out = append(out, '*', '*', '*')
		}
		if caret < 0 && int(col)-1 < end {
			caret = len(out) + int(col) - 1 - tail
		}
		out = append(out, text[tail:end]...)
		i = end
	}
	if caret < 0 {
		caret = len(out)
	}
	if len(out) > maxExcerptWidth {
		// A long line, such as JSON in one: show what surrounds the place.
		from := max(0, min(caret-maxExcerptWidth/2, len(out)-maxExcerptWidth))
		out = out[from : from+maxExcerptWidth]
		caret = min(caret-from, maxExcerptWidth)
	}
	return string(out), caret
}

// isPunctuation tells the characters that structure a line from those that may
// belong to a value.
func isPunctuation(r rune) bool { return strings.ContainsRune(" \t-:,[]{}", r) }

// entry matches a line of YAML or JSON that begins with a field, and its value if
// that is one word and all that follows.
var entry = regexp.MustCompile(`^[\s{\[-]*(["']?([A-Za-z_][\w-]*)["']?)\s*:(?:\s*(["']?[\w./*:-]+["']?)[\s,{}\[\]]*$|\s|$)`)

// schemaWords returns what may be shown of a line of a text that cannot be read,
// where anything may have come to stand anywhere: a name that fields have, and the
// value of one that holds no secrets.
func schemaWords(line string) []stretch {
	m := entry.FindStringSubmatchIndex(line)
	if m == nil || !fieldNames()[line[m[4]:m[5]]] {
		return nil
	}
	words := []stretch{{int32(m[2] + 1), int32(m[3] + 1)}}
	if value := m[6]; value >= 0 && openFields[line[m[4]:m[5]]] && !secretText(line[value:m[7]]) {
		words = append(words, stretch{int32(value + 1), int32(m[7] + 1)})
	}
	return words
}

// openFields are fields whose form leaves no room for a secret.
var openFields = map[string]bool{
	"host": true, "port": true, "weight": true, "priority": true, "scheme": true, "uri": true, "path_prefix": true,
	"connect": true, "send": true, "read": true, "retries": true, "count": true, "time_window": true,
}

// fieldNames returns the names that fields of files may have.
var fieldNames = sync.OnceValue(func() map[string]bool {
	names := map[string]bool{"certificates": true, "certificate": true, "config": true}
	for _, kind := range Kinds() {
		names[KindPlural(kind)] = true
	}
	messages := musterv1.File_muster_v1_resources_proto.Messages()
	for i := range messages.Len() {
		fields := messages.Get(i).Fields()
		for j := range fields.Len() {
			names[string(fields.Get(j).Name())] = true
		}
		for name := range dialects[messages.Get(i).FullName()].aliases {
			names[name] = true
		}
	}
	return names
})
