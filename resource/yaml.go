package resource

import (
	"bytes"
	"errors"
	"io"
	"math"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// parseYAML reads a YAML text of one document into nodes. An empty text is a null. Of
// a foreign format the first document is enough.
func parseYAML(data []byte, large bool) (*node, *syntaxError) {
	documents, failure := parseDocuments(data, large)
	switch {
	case len(documents) > 0 && foreignFormat(documents[0].root) != "":
		return documents[0].root, nil
	case failure != nil:
		return nil, failure
	case len(documents) == 0:
		return &node{kind: nullNode, at: point{line: 1, col: 1}}, nil
	case len(documents) > 1:
		return nil, &syntaxError{at: documents[1].at, code: CodeSyntax,
			message: "the file contains more than one YAML document", hint: "put each in its own file, or merge them and remove the `---`"}
	}
	return documents[0].root, nil
}

// document is one of the documents of a YAML text. It begins at a `---`, if there is one.
type document struct {
	root *node
	at   point
}

// parseDocuments reads the documents of a YAML text that are not empty, up to the first
// that cannot be read. Anchors, aliases and merge keys are resolved, and of tags only
// those that say what a plain value is anyway are accepted. large is as in repeatLimitOf.
func parseDocuments(data []byte, large bool) (documents []document, failure *syntaxError) {
	// The parser is not ours and reads what anyone sends: whatever makes it
	// panic is a text that it cannot read.
	defer func() {
		if recover() != nil {
			documents, failure = nil, &syntaxError{at: point{line: 1, col: 1}, code: CodeSyntax, message: "the YAML cannot be parsed"}
		}
	}()
	if at := bytes.IndexAny(data, foreignBreaks); at >= 0 {
		return nil, &syntaxError{at: placeOf(data, at), code: CodeSyntax, message: "found a Unicode line separator, which YAML parsers treat inconsistently",
			hint: `remove it, or write it as an escape in double quotes: "\u2028"`}
	}
	values, offset := countValues(data, maxNodes)
	if values > maxNodes {
		return nil, tooManyNodes(placeOf(data, offset))
	}
	allowed := repeatLimitOf(utf8.RuneCount(data), values, large)
	data, slashes := readable(data)
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	c := &yamlConverter{anchors: map[*yaml.Node]*node{}, slashes: slashes, allowed: allowed}
	for {
		var read yaml.Node
		err := decoder.Decode(&read)
		if errors.Is(err, io.EOF) {
			return documents, nil
		}
		if err != nil {
			return documents, yamlFailure(data, err)
		}
		content := read.Content[0]
		if isAbsent(content) {
			continue
		}
		root := c.convert(content, 0)
		if c.failure != nil {
			return documents, c.failure
		}
		documents = append(documents, document{root: root, at: yamlPoint(&read)})
	}
}

// foreignBreaks end a line in YAML 1.1 and do not in YAML 1.2.
const foreignBreaks = "\u0085\u2028\u2029"

// slashMark stands for \/ while the parser reads, which knows no such escape. It has
// as many characters, so that places stay as they are.
const slashMark = "\U000f8a2f\U000f8a2f"

// readable changes what the parser refuses and others read: it makes comments of
// directives that say nothing to us, such as the version of YAML, and puts slashMark
// for escaped slashes.
func readable(data []byte) (changed []byte, slashes bool) {
	cloned := false
	for at := 0; at < len(data); {
		line := data[at:]
		if end := bytes.IndexByte(line, '\n'); end >= 0 {
			line = line[:end+1]
		}
		if line[0] == '%' && !bytes.HasPrefix(line, []byte("%TAG")) {
			if !cloned {
				data, cloned = bytes.Clone(data), true
			}
			data[at] = '#'
		} else if line[0] != '%' && line[0] != '#' && len(bytes.TrimSpace(line)) > 0 {
			break
		}
		at += len(line)
	}
	if !bytes.Contains(data, []byte(`\/`)) || bytes.Contains(data, []byte(slashMark)) {
		return data, false
	}
	return escapedSlash.ReplaceAll(data, []byte("${1}"+slashMark)), true
}

// escapedSlash matches a slash behind an odd number of backslashes.
var escapedSlash = regexp.MustCompile(`((?:^|[^\\])(?:\\\\)*)\\/`)

// text returns the text of a scalar, with its slashes.
func (c *yamlConverter) text(n *yaml.Node) string {
	switch {
	case !c.slashes:
		return n.Value
	case n.Style&yaml.DoubleQuotedStyle != 0:
		return strings.ReplaceAll(n.Value, slashMark, "/")
	}
	return strings.ReplaceAll(n.Value, slashMark, `\/`)
}

// isAbsent reports whether nothing is written where a value could be.
func isAbsent(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.Value == "" && n.Style == 0
}

func yamlPoint(n *yaml.Node) point {
	return point{line: int32(max(1, n.Line)), col: int32(max(1, n.Column))}
}

// yamlConverter turns the parser's tree into nodes.
type yamlConverter struct {
	// anchors holds the values that aliases may repeat, once they are complete.
	anchors map[*yaml.Node]*node
	// slashes says that slashMark stands for escaped slashes.
	slashes bool
	// nodes counts the values written out, repeated those that aliases repeat.
	nodes, repeated int
	// repeatedBytes counts the text that aliases repeat.
	repeatedBytes int
	allowed       repeatLimit
	failure       *syntaxError
	// spare are nodes made in advance: one allocation for many.
	spare []node
}

func (c *yamlConverter) fail(at *yaml.Node, code, message, hint string) *node {
	if c.failure == nil {
		c.failure = &syntaxError{at: yamlPoint(at), code: code, message: message, hint: hint}
	}
	return &node{kind: nullNode, at: yamlPoint(at)}
}

// make returns a new node that stands where n does.
func (c *yamlConverter) make(kind nodeKind, n *yaml.Node) *node {
	if len(c.spare) == 0 {
		c.spare = make([]node, 64)
	}
	made := &c.spare[0]
	c.spare = c.spare[1:]
	made.kind, made.at = kind, yamlPoint(n)
	return made
}

// convert returns the node for n. Once it failed it returns nulls, quickly.
func (c *yamlConverter) convert(n *yaml.Node, depth int) *node {
	if c.failure != nil {
		return &node{kind: nullNode}
	}
	if depth > maxDepth {
		c.failure = tooDeep(yamlPoint(n))
		return &node{kind: nullNode}
	}
	if c.nodes++; c.nodes > maxNodes {
		c.failure = tooManyNodes(yamlPoint(n))
		return &node{kind: nullNode}
	}
	var made *node
	switch n.Kind {
	case yaml.MappingNode:
		made = c.mapping(n, depth)
	case yaml.SequenceNode:
		made = c.make(listNode, n)
		made.items = make([]*node, len(n.Content))
		for i, item := range n.Content {
			made.items[i] = c.convert(item, depth+1)
		}
	case yaml.AliasNode:
		return c.alias(n, depth)
	default:
		made = c.scalar(n)
	}
	if n.Kind != yaml.ScalarNode && n.Style&yaml.TaggedStyle != 0 && n.Tag != map[yaml.Kind]string{yaml.MappingNode: "!!map", yaml.SequenceNode: "!!seq"}[n.Kind] {
		return c.fail(n, CodeSyntax, foreignTag, foreignTagHint)
	}
	if n.Anchor != "" {
		c.anchors[n] = made
	}
	n.Content = nil // so that the parser's tree goes while ours grows
	return made
}

const (
	foreignTag     = "this YAML tag is not supported"
	foreignTagHint = "remove it; only core schema tags that match the value are supported"
)

const (
	templateFound = "found an unexpanded template expression"
	templateHint  = "render the template first"
)

// mapping reads the fields, the merged ones after those that are written out.
func (c *yamlConverter) mapping(n *yaml.Node, depth int) *node {
	m := c.make(mapNode, n)
	m.fields = make([]field, 0, len(n.Content)/2)
	var merges []*node
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		if key.Tag == "!!merge" {
			merges = append(merges, c.convert(value, depth+1))
			continue
		}
		name := c.key(key)
		if n.Style&yaml.FlowStyle != 0 && key.Style == 0 && isAbsent(value) {
			// The parser takes the colon of `{name:, other: x}` for a part of the name.
			name = strings.TrimSuffix(name, ":")
		}
		m.fields = append(m.fields, field{key: name, at: yamlPoint(key), value: c.convert(value, depth+1)})
	}
	for _, merge := range merges {
		c.merge(m, merge)
	}
	return m
}

// merge adds the fields of an object, or of each in a list, that m lacks.
func (c *yamlConverter) merge(m, from *node) {
	objects := []*node{from}
	if from.kind == listNode {
		objects = from.items
	}
	have := make(map[string]bool, len(m.fields))
	for _, f := range m.fields {
		have[f.key] = true
	}
	for _, object := range objects {
		if c.failure != nil {
			return
		}
		if object.kind != mapNode {
			c.failure = &syntaxError{at: object.at, code: CodeSyntax, message: "`<<` merges objects only", hint: "refer to an anchor whose value is an object"}
			return
		}
		if !c.repeat(m.at, len(object.fields), 0) {
			return
		}
		for _, f := range object.fields {
			if !have[f.key] {
				have[f.key] = true
				m.fields = append(m.fields, f)
			}
		}
	}
}

// key returns a mapping's key as a string: numbers and booleans as they are written.
func (c *yamlConverter) key(n *yaml.Node) string {
	written := n
	if n.Kind == yaml.AliasNode {
		n = n.Alias
		c.repeat(yamlPoint(written), 0, len(n.Value))
	}
	switch {
	case n.Kind == yaml.MappingNode && n.Style&yaml.FlowStyle != 0:
		c.fail(written, CodeSyntax, templateFound, templateHint)
	case n.Kind != yaml.ScalarNode:
		c.fail(written, CodeType, "an object's key must be a string", "")
	case n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0:
		c.fail(written, CodeType, "an object's key must fit on one line", "")
	}
	if n.Anchor != "" && c.anchors[n] == nil {
		c.anchors[n] = c.scalar(n)
	}
	return c.text(n)
}

// alias returns the anchored node itself: the tree becomes a graph without
// cycles. What it would hold if it were written out is counted.
func (c *yamlConverter) alias(n *yaml.Node, depth int) *node {
	target, complete := c.anchors[n.Alias]
	if !complete {
		return c.fail(n, CodeSyntax, "the alias is inside the value that it refers to", "")
	}
	if !c.count(yamlPoint(n), target, depth) {
		return &node{kind: nullNode}
	}
	return target
}

// repeat counts values and bytes of text that are repeated at a place, and reports whether that is allowed.
func (c *yamlConverter) repeat(at point, values, text int) bool {
	c.repeated, c.repeatedBytes = c.repeated+values, c.repeatedBytes+text
	if c.failure == nil {
		c.failure = c.allowed.check(at, c.repeated, c.repeatedBytes)
	}
	return c.failure == nil
}

// count adds the tree that an alias repeats to the number of values and checks its depth.
func (c *yamlConverter) count(alias point, n *node, depth int) bool {
	text := len(n.text)
	for _, f := range n.fields {
		text += len(f.key)
	}
	if !c.repeat(alias, 1, text) {
		return false
	}
	if depth > maxDepth {
		c.failure = tooDeep(n.at)
		return false
	}
	for _, item := range n.items {
		if !c.count(alias, item, depth+1) {
			return false
		}
	}
	for _, f := range n.fields {
		if !c.count(alias, f.value, depth+1) {
			return false
		}
	}
	return true
}

// scalar reads a plain value as what it looks like, and one in quotes as text,
// unless a tag says otherwise.
func (c *yamlConverter) scalar(n *yaml.Node) *node {
	tag := n.Tag
	if n.Style&yaml.TaggedStyle != 0 && tag != "!!str" {
		if tag = (&yaml.Node{Kind: yaml.ScalarNode, Value: n.Value}).ShortTag(); tag != n.Tag && !(tag == "!!int" && n.Tag == "!!float") {
			return c.fail(n, CodeSyntax, foreignTag, foreignTagHint)
		}
	}
	switch tag {
	case "!!null":
		return c.make(nullNode, n)
	case "!!bool":
		made := c.make(boolNode, n)
		made.bool = strings.EqualFold(n.Value, "true")
		return made
	case "!!int", "!!float":
		return c.number(n)
	}
	made := c.make(stringNode, n)
	made.text, made.plain, made.block = c.text(n), n.Style == 0, n.Style&yaml.LiteralStyle != 0
	return made
}

var (
	// plainNumber matches the numbers that JSON writes in the same way, except for a plus.
	plainNumber = regexp.MustCompile(`^[-+]?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?$`)
	// leadingZero matches numbers that YAML 1.1 reads as octal and YAML 1.2 as decimal.
	leadingZero = regexp.MustCompile(`^[-+]?0[0-9_]+$`)
)

// number returns a number as JSON writes it.
func (c *yamlConverter) number(n *yaml.Node) *node {
	made := c.make(numberNode, n)
	digits := strings.ReplaceAll(n.Value, "_", "")
	switch {
	case plainNumber.MatchString(n.Value):
		made.text = strings.TrimPrefix(n.Value, "+")
	case leadingZero.MatchString(n.Value):
		made.text, made.octal = n.Value, true
	default:
		if value, err := strconv.ParseInt(digits, 0, 64); err == nil {
			made.text = strconv.FormatInt(value, 10)
			break
		}
		if value, err := strconv.ParseUint(digits, 0, 64); err == nil {
			made.text = strconv.FormatUint(value, 10)
			break
		}
		value, err := strconv.ParseFloat(digits, 64)
		if err != nil || math.IsInf(value, 0) || math.IsNaN(value) {
			return c.fail(n, CodeInvalid, "infinity and NaN are not allowed", "")
		}
		made.text = formatNumber(value)
	}
	return made
}

// formatNumber writes a finite number as JSON: integers in full and exactly,
// exponents only for the very large and very small.
func formatNumber(value float64) string {
	switch abs := math.Abs(value); {
	case value == 0:
		return "0"
	case value == math.Trunc(value) && abs < 1e21:
		return strconv.FormatFloat(value, 'f', 0, 64)
	case abs < 1e-6 || abs >= 1e21:
		return strconv.FormatFloat(value, 'e', -1, 64)
	}
	return strconv.FormatFloat(value, 'f', -1, 64)
}
