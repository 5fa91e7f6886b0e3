package resource

import (
	"bytes"
	"fmt"
	"sync"
)

// source is a text that was decoded, and its tree.
type source struct {
	name string
	// data is the text as readText gives it.
	data []byte
	root *node

	once sync.Once
	// lines and shown are built by once: the text by line, and for each line the
	// stretches that an excerpt may show.
	lines [][]byte
	shown map[int32][]stretch
	// offsets has the stepOffsets of the lines that are longer than one step.
	offsets map[int32][]int32
}

// parseSource reads a text of at most limit bytes, as JSON when it is JSON and
// as YAML otherwise.
func parseSource(name string, data []byte, limit int) (*source, *syntaxError) {
	s := &source{name: name, data: data}
	if len(data) > limit {
		return s, &syntaxError{at: point{line: 1, col: 1}, code: CodeTooLarge,
			message: fmt.Sprintf("the input has %d bytes; the limit is %d", len(data), limit), hint: "split it"}
	}
	var failure *syntaxError
	if s.data, failure = readText(data); failure != nil {
		return s, failure
	}
	if isJSON(s.data) {
		s.root, failure = parseJSON(s.data)
	} else {
		s.root, failure = parseYAML(s.data, limit > maxObjectSize)
	}
	return s, failure
}

// isJSON says whether a text begins as an object of JSON, behind comments if
// there are any. YAML would take most of what JSON refuses for something else
// than was meant: what begins as JSON must be JSON. An object without quotes is
// YAML.
func isJSON(text []byte) bool {
	rest, opened := bytes.CutPrefix(skipComments(text), []byte("{"))
	rest = skipComments(rest)
	return opened && (len(rest) == 0 || rest[0] == '"' || rest[0] == '}')
}

// skipComments drops blanks and the comments of JavaScript from the beginning.
func skipComments(text []byte) []byte {
	for {
		text = bytes.TrimLeft(text, " \t\n")
		if length := commentLength(text); length > 0 {
			text = text[length:]
			continue
		}
		return text
	}
}

// commentLength returns the length of the comment with which the text begins, 0
// without one.
func commentLength(text []byte) int {
	end := -1
	switch {
	case bytes.HasPrefix(text, []byte("//")):
		end = bytes.IndexByte(text, '\n')
	case bytes.HasPrefix(text, []byte("/*")):
		if end = bytes.Index(text[2:], []byte("*/")); end >= 0 {
			end += 4
		}
	default:
		return 0
	}
	if end < 0 {
		return len(text)
	}
	return end
}
