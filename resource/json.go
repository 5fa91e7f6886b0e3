package resource

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// syntaxError says why a text could not be read at all.
type syntaxError struct {
	at            point
	code          string
	message, hint string
}

func (e *syntaxError) Error() string { return e.message }

// parseJSON reads a JSON text into nodes. JSON has a reader of its own beside
// YAML's, although YAML claims to include it: this one is many times faster,
// and exact about numbers and escapes. Comments and commas at the end of a list
// or object are read over, as editors do.
func parseJSON(data []byte) (*node, *syntaxError) {
	root, failure := parseStrictJSON(data)
	if failure != nil && failure.code == CodeSyntax {
		if strict, changed := strictJSON(data); changed {
			return parseStrictJSON(strict)
		}
	}
	return root, failure
}

func parseStrictJSON(data []byte) (*node, *syntaxError) {
	p := &jsonParser{data: data, dec: json.NewDecoder(bytes.NewReader(data))}
	p.dec.UseNumber()
	root, err := p.value(0)
	if err != nil {
		return nil, p.failure(err)
	}
	at := p.skip()
	if _, err := p.dec.Token(); !errors.Is(err, io.EOF) {
		return nil, &syntaxError{at: p.locate(at), code: CodeSyntax, message: "unexpected data after the JSON value"}
	}
	return root, nil
}

// strictJSON returns the text with blanks in place of its comments and of commas
// before a closing bracket, so that places stay as they are, and whether it has any.
func strictJSON(data []byte) (strict []byte, changed bool) {
	const dropped = 0xff // no byte of UTF-8; one blank stands for a whole character
	strict = bytes.Clone(data)
	blank := func(from, to int) {
		changed = true
		for i := from; i < to; i++ {
			if !utf8.RuneStart(strict[i]) {
				strict[i] = dropped
			} else if strict[i] != '\n' {
				strict[i] = ' '
			}
		}
	}
	comma := -1    // the comma behind a value and before blanks and comments only
	value := false // whether the last token ended a value
	for i := 0; i < len(data); i++ {
		switch c := data[i]; c {
		case ' ', '\t', '\n':
		case '/':
			if length := commentLength(data[i:]); length > 0 {
				blank(i, i+length)
				i += length - 1
			}
		case ',':
			if comma = -1; value {
				comma = i
			}
			value = false
		case '[', '{', ':':
			comma, value = -1, false
		case ']', '}':
			if comma >= 0 {
				blank(comma, comma+1)
			}
			comma, value = -1, true
		case '"':
			for i++; i < len(data) && data[i] != '"'; i++ {
				if data[i] == '\\' {
					i++
				}
			}
			comma, value = -1, true
		default:
			comma, value = -1, true
		}
	}
	return slices.DeleteFunc(strict, func(b byte) bool { return b == dropped }), changed
}

// jsonParser reads tokens and keeps count of where they stand.
type jsonParser struct {
	data  []byte
	dec   *json.Decoder
	nodes int
	// line and col are the place of the byte at offset, from 0.
	line, col, offset int
}

// skip returns the offset of the next token: past blanks, commas and colons.
func (p *jsonParser) skip() int {
	i := int(p.dec.InputOffset())
	for i < len(p.data) && strings.IndexByte(" \t\n,:", p.data[i]) >= 0 {
		i++
	}
	return i
}

// locate returns the place of the byte at start. It only moves forward: the
// place of a byte already passed is the place reached.
func (p *jsonParser) locate(start int) point {
	for ; p.offset < start && p.offset < len(p.data); p.offset++ {
		switch {
		case p.data[p.offset] == '\n':
			p.line, p.col = p.line+1, 0
		case utf8.RuneStart(p.data[p.offset]):
			p.col++
		}
	}
	return point{line: int32(p.line + 1), col: int32(p.col + 1)}
}

// token reads one token and where it stands.
func (p *jsonParser) token() (json.Token, point, error) {
	start := p.skip()
	tok, err := p.dec.Token()
	if err != nil {
		return nil, point{}, err
	}
	return tok, p.locate(start), nil
}

func (p *jsonParser) value(depth int) (*node, error) {
	tok, at, err := p.token()
	if err != nil {
		return nil, err
	}
	if p.nodes++; p.nodes > maxNodes {
		return nil, tooManyNodes(at)
	}
	switch tok := tok.(type) {
	case json.Delim:
		if depth >= maxDepth {
			return nil, tooDeep(at)
		}
		if tok == '[' {
			return p.list(at, depth)
		}
		return p.object(at, depth)
	case string:
		return &node{kind: stringNode, text: tok, at: at}, nil
	case json.Number:
		return &node{kind: numberNode, text: tok.String(), at: at}, nil
	case bool:
		return &node{kind: boolNode, bool: tok, at: at}, nil
	}
	return &node{kind: nullNode, at: at}, nil
}

func (p *jsonParser) list(at point, depth int) (*node, error) {
	n := &node{kind: listNode, at: at}
	for p.dec.More() {
		item, err := p.value(depth + 1)
		if err != nil {
			return nil, err
		}
		n.items = append(n.items, item)
	}
	_, _, err := p.token()
	return n, err
}

func (p *jsonParser) object(at point, depth int) (*node, error) {
	n := &node{kind: mapNode, at: at}
	for p.dec.More() {
		tok, keyAt, err := p.token()
		if err != nil {
			return nil, err
		}
		key, isString := tok.(string)
		if !isString {
			return nil, &syntaxError{at: keyAt, code: CodeSyntax, message: "an object's key must be a string"}
		}
		value, err := p.value(depth + 1)
		if err != nil {
			return nil, err
		}
		n.fields = append(n.fields, field{key: key, at: keyAt, value: value})
	}
	_, _, err := p.token()
	return n, err
}

// failure turns an error of the reader into one with a place. The reader's own
// words are kept where they name a single character; they never hold a value.
func (p *jsonParser) failure(err error) *syntaxError {
	var own *syntaxError
	if errors.As(err, &own) {
		return own
	}
	offset := int(p.dec.InputOffset())
	message := "unexpected end of JSON"
	var syntax *json.SyntaxError
	if errors.As(err, &syntax) {
		offset = max(offset, int(syntax.Offset)-1)
		message = "invalid JSON: " + syntax.Error()
	} else {
		offset = len(p.data)
	}
	return &syntaxError{at: p.locate(offset), code: CodeSyntax, message: message}
}

func tooDeep(at point) *syntaxError {
	return &syntaxError{at: at, code: CodeTooLarge, message: fmt.Sprintf("lists and objects are nested more than %d levels deep", maxDepth)}
}

func tooManyNodes(at point) *syntaxError {
	return &syntaxError{at: at, code: CodeTooLarge, message: fmt.Sprintf("the input contains more than %d values", maxNodes), hint: "split it"}
}
