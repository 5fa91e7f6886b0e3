package apply

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
)

// endMarker is the comment with which APISIX requires a standalone file to end.
const endMarker = "#END"

// noContent matches what a failed generator or an interrupted write leaves: no value and no comment.
var noContent = regexp.MustCompile(`^(\s|---|\.\.\.|null|~|\{\}|\w+:\s*(\n|$))*$`)

// versions holds the last complete text of each watched file, to recognize truncated ones.
type versions map[string][]byte

// check returns an error if a file is truncated. shortened reports whether a file only lost its last
// lines, which may be an edit or an unfinished write.
func (v versions) check(texts map[string][]byte) (shortened bool, err error) {
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		before, text := comparableText(v[name]), comparableText(texts[name])
		rest, isPrefix := bytes.CutPrefix(before, text)
		lost := isPrefix && !isBlank(rest)
		// A file that never had a final newline may end after any line.
		wholeLines := bytes.HasSuffix(text, []byte("\n")) || (bytes.HasPrefix(rest, []byte("\n")) && !bytes.HasSuffix(before, []byte("\n")))
		switch {
		case isBlank(text) || (lost && !wholeLines):
			return false, fmt.Errorf("%s is empty or truncated; nothing was changed", name)
		case hasEndMarker(before) && !hasEndMarker(text):
			return false, fmt.Errorf("%s is truncated: it no longer ends with %s; nothing was changed (restart the command if you removed the line)", name, endMarker)
		}
		shortened = shortened || lost
	}
	return shortened, nil
}

// comparableText drops what differs between encodings of ASCII: byte-order marks, the zeros of UTF-16, and
// carriage returns.
func comparableText(text []byte) []byte {
	for _, mark := range []string{"\xef\xbb\xbf", "\xff\xfe", "\xfe\xff"} {
		text = bytes.TrimPrefix(text, []byte(mark))
	}
	return slices.DeleteFunc(slices.Clone(text), func(b byte) bool { return b == 0 || b == '\r' })
}

func isBlank(text []byte) bool { return len(bytes.TrimSpace(text)) == 0 }

func hasEndMarker(text []byte) bool { return bytes.HasSuffix(bytes.TrimSpace(text), []byte(endMarker)) }
