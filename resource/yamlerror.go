package resource

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// yamlFailure says why a text is not YAML. The parser's own words name its states,
// and the line where the value around the problem begins; these name the cause,
// and the line that cannot be read. They hold nothing of the text.
func yamlFailure(data []byte, err error) *syntaxError {
	problem := parserProblem(err)
	if name, unknown := strings.CutPrefix(problem, "unknown anchor '"); unknown {
		name, _, _ = strings.Cut(name, "'")
		return &syntaxError{at: aliasPlace(data, name), code: CodeSyntax, message: "the alias refers to an undefined anchor", hint: "write `&name` before the value that `*name` refers to"}
	}
	number, problem := failingLine(data, problem)
	line := lineOf(data, number)
	at := point{line: int32(number), col: int32(len(line)-len(bytes.TrimLeft(line, " "))) + 1}
	if strings.HasPrefix(problem, "exceeded max depth") {
		return tooDeep(at)
	}
	for back := range min(number, 3) {
		// A field without a blank behind its colon is no field; it shows in the next line.
		if odd := oddBlank(lineOf(data, number-back)); odd > 0 {
			return &syntaxError{at: point{line: at.line - int32(back), col: int32(odd)}, code: CodeSyntax, message: "found a no-break space, which YAML does not treat as whitespace", hint: oddBlankHint}
		}
	}
	for _, known := range yamlProblems {
		if !strings.Contains(problem, known.problem) {
			continue
		}
		if known.at != nil {
			found := known.at.FindSubmatchIndex(line)
			if found == nil {
				continue
			}
			at.col = placeOf(line, found[2]).col
		}
		return &syntaxError{at: at, code: CodeSyntax, message: "invalid YAML: " + known.message, hint: known.hint}
	}
	return &syntaxError{at: at, code: CodeSyntax, message: "invalid YAML: " + problem}
}

// yamlProblems tell the parser's problems in words that name the cause. One with an
// expression holds only for a line that matches; the first group is the place.
var yamlProblems = []struct {
	problem, message, hint string
	at                     *regexp.Regexp
}{
	{"", "this line is a Markdown code fence", "remove it, and the one at the end", regexp.MustCompile("^\\s*(```)")},
	{"", templateFound, "muster convert --env replaces decK's variables", regexp.MustCompile(`(\$\{\{ *env )`)},
	{"", templateFound, templateHint, regexp.MustCompile(`(\{\{|\{%)`)},
	{"", "tabs are not allowed for indentation", "use spaces", regexp.MustCompile(`^ *(?:- *)*(\t)`)},
	{"cannot start any token", "a value cannot begin with this character", "put the value in quotes", regexp.MustCompile("(?:^|[\\s,\\[{])([@`%|>])")},
	{"alphabetic or numeric character", "a value that begins with * or & is an alias or an anchor", "put the value in quotes", regexp.MustCompile(`(?:^|[\s,\[{])([*&])`)},
	{"mapping values are not allowed", "a mapping value is not allowed here", "quote a string that contains `: `, or fix the indentation", regexp.MustCompile(`:\s.*?(:)(?:\s|$)`)},
	{"mapping values are not allowed", "a field is not allowed here", "check the indentation, and the line before", nil},
	{"did not find expected key", "this line does not continue the preceding mapping", "check the indentation, and the quotes and brackets before", nil},
	{"did not find expected '-' indicator", "this line does not continue the list before it", "check the indentation", nil},
	{"block sequence entries are not allowed", "a list cannot begin here", "start it on its own line", nil},
	{"unexpected end of stream", "the quotes that open here are not closed", "close them", regexp.MustCompile(`(?:^|[\s,\[{])(["'])`)},
	{"did not find expected node content", "a value between brackets cannot begin with a colon", "put the value in quotes", regexp.MustCompile(`[\[{,]\s*(:)`)},
	{"did not find expected node content", "a value is missing, or a bracket is not closed", "", nil},
	{"expected ',' or", "a comma or a closing bracket is missing", "put a comma between values, close each bracket, and quote values that contain any of ?:,[]{}", nil},
	{"escape character", "invalid escape sequence in a double-quoted string", `write \\ for a backslash, or use single quotes`, regexp.MustCompile(`(\\)`)},
	{"could not find expected ':'", "a field name must be followed by a colon and a space", "write `name: value`", nil},
	{"control characters", "this line contains a control character", "remove it, or write it as an escape in double quotes", regexp.MustCompile(`([\x00-\x08\x0b-\x1f\x7f\x{80}-\x{9f}])`)},
}

// parserProblem returns the parser's words without the place.
func parserProblem(err error) string {
	problem := strings.TrimPrefix(err.Error(), "yaml: ")
	if rest, placed := strings.CutPrefix(problem, "line "); placed {
		if _, words, found := strings.Cut(rest, ": "); found {
			return words
		}
	}
	return problem
}

// failingLine returns the line before which a text can be read and with which it
// cannot, and what the parser says of the text up to there. For quotes or brackets
// that are not closed, that is where they open.
func failingLine(data []byte, problem string) (int, string) {
	// Given one byte at a time, the parser has read no more than it needed.
	slow := &byteReader{rest: data}
	_ = readAll(slow)
	stop := len(data) - len(slow.rest)
	fails, reads := int(placeOf(data, stop).line), 0
	for step := 1; fails-step > 0; step *= 2 {
		if readAll(bytes.NewReader(upTo(data, fails-step))) == nil {
			reads = fails - step
			break
		}
		fails -= step
	}
	for fails-reads > 1 {
		middle := (fails + reads) / 2
		if readAll(bytes.NewReader(upTo(data, middle))) == nil {
			reads = middle
		} else {
			fails = middle
		}
	}
	return fails, problem
}

// readAll parses all documents of a text and returns what is wrong with it.
func readAll(text io.Reader) error {
	decoder := yaml.NewDecoder(text)
	for {
		if err := decoder.Decode(&yaml.Node{}); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

type byteReader struct{ rest []byte }

func (r *byteReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 {
		return 0, io.EOF
	}
	p[0], r.rest = r.rest[0], r.rest[1:]
	return 1, nil
}

// upTo returns the first lines of a text.
func upTo(data []byte, lines int) []byte {
	end := 0
	for ; lines > 0 && end < len(data); lines-- {
		next := bytes.IndexByte(data[end:], '\n')
		if next < 0 {
			return data
		}
		end += next + 1
	}
	return data[:end]
}

// lineOf returns a line of the text, counted from 1, without its end.
func lineOf(data []byte, number int) []byte {
	return bytes.TrimSuffix(data[len(upTo(data, number-1)):len(upTo(data, number))], []byte("\n"))
}

// aliasPlace returns where the first alias of that name stands.
func aliasPlace(data []byte, name string) point {
	found := regexp.MustCompile(`(?:^|[\s,\[{])\*(` + regexp.QuoteMeta(name) + `)(?:[\s,\]}]|$)`).FindSubmatchIndex(data)
	if found == nil {
		return point{line: 1, col: 1}
	}
	return placeOf(data, found[2])
}

const oddBlankHint = "replace the no-break space with an ordinary space"

// oddSpace captures one of the other spaces that texts copied from web pages and word processors hold.
const oddSpace = `([\x{a0}\x{2000}-\x{200b}\x{202f}\x{205f}\x{3000}\x{feff}])`

// oddBlanks matches an oddSpace where YAML needs a blank. With a ^ in each alternative, a search would read the whole line.
var oddBlanks = regexp.MustCompile(`^[\s-]*(?:` + oddSpace + `|["']?[\w.-]+["']?(?::` + oddSpace + `|` + oddSpace + `:))`)

// oddBlank returns the column of such a space in a line, 0 when there is none.
func oddBlank(line []byte) int {
	found := oddBlanks.FindSubmatchIndex(line)
	for i := 2; i < len(found); i += 2 {
		if found[i] >= 0 {
			return int(placeOf(line, found[i]).col)
		}
	}
	return 0
}
