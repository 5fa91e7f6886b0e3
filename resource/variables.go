package resource

import (
	"fmt"
	"regexp"

	"go.yaml.in/yaml/v3"
)

// placeholder is a place for the value of an environment variable: ${NAME}, ${{NAME}},
// ${{NAME:=default}} or, in files of decK, ${{ env "NAME" }}. In ${name} plugins have variables
// of a request.
var placeholder = regexp.MustCompile(`\$\{\{ *(?:env +["']?)?(\w+)["']? *(:=([^}]*))?\}\}|\$\{([A-Z][A-Z0-9_]*)\}`)

// unreplaced is the hint for a text that still names environment variables.
func unreplaced(text string) string {
	if !placeholder.MatchString(text) {
		return ""
	}
	return "--env substitutes environment variables for ${NAME} and ${{NAME}}"
}

// replaceVariables puts the values of environment variables into keys and texts. A text
// without quotes can become a number or a boolean, as if the value stood there.
func (s *source) replaceVariables(lookup func(string) (string, bool)) Problems {
	var problems Problems
	replace := func(text string, at point) string {
		return placeholder.ReplaceAllStringFunc(text, func(found string) string {
			m := placeholder.FindStringSubmatch(found)
			name := m[1] + m[4]
			value, ok := lookup(name)
			switch {
			case ok:
				return value
			case m[2] != "":
				return m[3]
			}
			problems = append(problems, s.failed(&syntaxError{at: at, code: CodeReference,
				message: fmt.Sprintf("the environment variable %s is not set", name),
				hint:    fmt.Sprintf("set it, or write a default: ${{%s:=value}}", name)})...)
			return found
		})
	}
	done := map[*node]bool{} // what an alias repeats is there several times
	s.root.walk(func(n *node) {
		if done[n] || n.kind != mapNode && (n.kind != stringNode || !placeholder.MatchString(n.text)) {
			return
		}
		done[n] = true
		for i := range n.fields {
			n.fields[i].key = replace(n.fields[i].key, n.fields[i].at)
		}
		if n.kind == stringNode {
			n.text = replace(n.text, n.at)
			if n.plain {
				n.retype()
			}
		}
	})
	return problems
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
