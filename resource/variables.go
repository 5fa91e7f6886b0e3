package resource

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// placeholder is a place for the value of an environment variable: ${NAME}, ${{NAME}},
// ${{NAME:=default}} or, in files of decK, ${{ env "NAME" }} with at most one function. In ${name} plugins have
// variables of a request.
var placeholder = regexp.MustCompile(`\$\{\{ *(env +["']?)?(\w+)["']? *(?:(:=[^}]*)|` + deckFunctions + `)?\}\}|\$\{([A-Z][A-Z0-9_]*)\}`)

// The groups of placeholder. One of the two names is empty.
const (
	envGroup = iota + 1
	nameGroup
	defaultGroup
	functionGroup
	shellNameGroup
)

// unreplaced is the hint for a text that still names environment variables.
func unreplaced(text string) string {
	// Every host is checked, and the regular expression costs many times as much as the search.
	if !strings.Contains(text, "${") || !placeholder.MatchString(text) {
		return ""
	}
	return "--env substitutes environment variables for ${NAME} and ${{NAME}}"
}

// Variable is the value that a placeholder of a file stands for.
type Variable struct {
	// Text is a scalar as it is written, without quotes. It is never parsed as more than a scalar.
	Text string
	// Quoted keeps Text a string in the fields that take one.
	Quoted bool
	// Structure is a list or an object in place of Text. It can only replace a placeholder that is a whole value.
	Structure *Value
}

// variables returns the decoder's lookup of variables, or nil if it leaves placeholders as they are.
func (d Decoder) variables() func(name string) (Variable, bool) {
	if d.Variables != nil || d.Env == nil {
		return d.Variables
	}
	return func(name string) (Variable, bool) {
		text, found := d.Env(name)
		return Variable{Text: text}, found
	}
}

// replaceVariables puts the values of variables into keys and texts. lookup may be nil.
func (s *source) replaceVariables(lookup func(string) (Variable, bool)) Problems {
	if lookup == nil {
		return nil
	}
	r := &replacer{source: s, lookup: lookup, done: map[*node]bool{}}
	s.root.walk(r.replaceNode)
	return r.problems
}

// replacer has the state of one call of replaceVariables.
type replacer struct {
	source   *source
	lookup   func(string) (Variable, bool)
	problems Problems
	// done has the nodes that an alias may repeat, and those from variables, whose texts are no placeholders.
	done map[*node]bool
}

func (r *replacer) replaceNode(n *node) {
	if r.done[n] || (n.kind != mapNode && (n.kind != stringNode || !strings.Contains(n.text, "${"))) {
		return
	}
	r.done[n] = true
	for i := range n.fields {
		n.fields[i].key, _ = r.replaceText(n.fields[i].key, n.fields[i].at)
	}
	if n.kind == mapNode {
		return
	}
	m := placeholder.FindStringSubmatch(n.text)
	whole := m != nil && m[0] == n.text
	if whole {
		if v, _ := r.lookup(m[nameGroup] + m[shellNameGroup]); v.Structure != nil {
			*n = *v.Structure.node(n.at)
			n.walk(func(part *node) { r.done[part] = true })
			return
		}
	}
	text, quoted := r.replaceText(n.text, n.at)
	n.text = text
	if (n.plain && quoted) || (!n.plain && whole) { // between braces, a placeholder needs quotes whatever its type
		n.untyped = &text
	}
	if n.plain {
		n.retype()
	}
}

// replaceText replaces the placeholders of a text, and reports whether one of their values was quoted.
func (r *replacer) replaceText(text string, at point) (_ string, quoted bool) {
	if !strings.Contains(text, "${") {
		return text, false
	}
	if _, failure := unsupportedExpression(text); failure != nil {
		failure.at = at
		r.problems = append(r.problems, r.source.failed(failure)...)
		return text, false
	}
	text = placeholder.ReplaceAllStringFunc(text, func(found string) string {
		m := placeholder.FindStringSubmatch(found)
		name := m[nameGroup] + m[shellNameGroup]
		failure := &syntaxError{at: at, code: CodeReference}
		switch v, ok := r.lookup(name); {
		case ok && v.Structure != nil:
			failure.code, failure.message = CodeType, fmt.Sprintf("the variable %s is a list or an object, so it cannot be part of a text or a key", name)
			failure.hint = "use it as a whole value, or give it a text"
		case ok:
			result, expected := applyFunction(m[functionGroup], v.Text)
			if expected == "" {
				quoted = quoted || v.Quoted
				return result
			}
			failure.message = fmt.Sprintf("the variable %s must be %s for %s", name, expected, m[functionGroup])
		case m[defaultGroup] != "":
			return strings.TrimPrefix(m[defaultGroup], ":=")
		default:
			failure.message = fmt.Sprintf("the environment variable %s is not set", name)
			failure.hint = fmt.Sprintf("set it, or write a default: ${{%s:=value}}", name)
		}
		r.problems = append(r.problems, r.source.failed(failure)...)
		return found
	})
	return text, quoted
}

// fitType gives a scalar from variables the type of its field, which is named as in JSON Schema. If the type is unknown, and so empty,
// only a number that would lose digits, such as 1.10 or 007, becomes text.
func (n *node) fitType(fieldType string) {
	switch {
	case n.untyped == nil:
	case fieldType == "string", fieldType == "" && n.kind == numberNode && !isShortestNumber(*n.untyped):
		n.kind, n.text, n.octal = stringNode, *n.untyped, false
	case fieldType != "" && n.kind == stringNode:
		typed := *n
		typed.retype()
		if typed.kind != nullNode {
			*n = typed
		}
	}
}

// fitField is fitType for a field of a message. An empty value without quotes stays an absent field.
func (n *node) fitField(fd protoreflect.FieldDescriptor) {
	if n.untyped == nil || *n.untyped == "" {
		return
	}
	switch fd.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
	case protoreflect.StringKind, protoreflect.BytesKind:
		n.fitType("string")
	default:
		n.fitType("number")
	}
}

func isShortestNumber(text string) bool {
	value, err := strconv.ParseFloat(text, 64)
	return err == nil && formatNumber(value) == text
}

// retype gives a text the type that it has in YAML without quotes.
func (n *node) retype() {
	scalar := &yaml.Node{Kind: yaml.ScalarNode, Value: n.text}
	scalar.Tag = scalar.ShortTag()
	c := &yamlConverter{}
	if typed := c.scalar(scalar); c.failure == nil {
		n.kind, n.text, n.bool, n.octal = typed.kind, typed.text, typed.bool, typed.octal
	}
}
