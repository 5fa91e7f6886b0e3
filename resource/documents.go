package resource

import "encoding/json"

// Value is a value of a text in YAML or JSON, and the place where it begins. It is
// for readers of formats that are not muster's.
type Value struct {
	Line, Column int
	// Data is nil, a bool, a json.Number, a string, a []*Value or a []Member.
	Data any
}

// Member is a named value of an object. Names may repeat.
type Member struct {
	Name         string
	Line, Column int
	Value        *Value
}

// Documents reads a text of at most 64 MiB as File does, but of any number of
// documents and whatever they hold. Those before a problem are returned beside it.
// With variables, decK's expressions can stand wherever decK allows them.
func (d Decoder) Documents(name string, data []byte) ([]*Value, Problems) {
	s := &source{name: name, data: data}
	if len(data) > maxFileSize {
		_, failure := parseSource(name, data, maxFileSize)
		return nil, s.failed(failure)
	}
	var failure *syntaxError
	if s.data, failure = readText(data); failure != nil {
		return nil, s.failed(failure)
	}
	parse := parseText
	if d.variables() != nil {
		parse = parseTemplate
	}
	documents, failure := parse(s.data)
	values := make([]*Value, len(documents))
	var problems Problems
	for i, document := range documents {
		s.root = document.root
		problems = append(problems, s.replaceVariables(d.variables())...)
		values[i] = s.root.value()
	}
	if failure != nil {
		problems = append(problems, s.failed(failure)...)
	}
	return values, problems
}

// parseText is parseDocuments for YAML or JSON.
func parseText(data []byte) ([]document, *syntaxError) {
	if !isJSON(data) {
		return parseDocuments(data, true)
	}
	root, failure := parseJSON(data)
	if failure != nil {
		return nil, failure
	}
	return []document{{root: root}}, nil
}

func (n *node) value() *Value {
	v := &Value{Line: int(n.at.line), Column: int(n.at.col)}
	switch n.kind {
	case boolNode:
		v.Data = n.bool
	case numberNode:
		v.Data = json.Number(n.text)
	case stringNode:
		v.Data = n.text
	case listNode:
		items := make([]*Value, len(n.items))
		for i, item := range n.items {
			items[i] = item.value()
		}
		v.Data = items
	case mapNode:
		members := make([]Member, len(n.fields))
		for i, f := range n.fields {
			members[i] = Member{Name: f.key, Line: int(f.at.line), Column: int(f.at.col), Value: f.value.value()}
		}
		v.Data = members
	}
	return v
}

// node is the inverse of [node.value]. All parts get one place.
func (v *Value) node(at point) *node {
	n := &node{at: at}
	switch data := v.Data.(type) {
	case bool:
		n.kind, n.bool = boolNode, data
	case json.Number:
		n.kind, n.text, n.octal = numberNode, string(data), leadingZero.MatchString(string(data))
	case string:
		n.kind, n.text = stringNode, data
	case []*Value:
		n.kind = listNode
		for _, item := range data {
			n.items = append(n.items, item.node(at))
		}
	case []Member:
		n.kind = mapNode
		for _, m := range data {
			n.fields = append(n.fields, field{key: m.Name, at: at, value: m.Value.node(at)})
		}
	}
	return n
}
