package registry

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/resource"
)

var (
	// variable is APISIX's ${{NAME}} or ${{NAME:=default}}.
	variable = regexp.MustCompile(`\$\{\{[ \t]*(\w+)[ \t]*(:=(.*?))?\}\}`)
	// marker stands for a variable while YAML is parsed: braces would not parse between brackets, and a value must not
	// be parsed at all.
	marker = regexp.MustCompile("\ue000[0-9]+\ue001")
	// fieldName matches the keys that an error may quote. Others may be values, as in {token:abc}.
	fieldName = regexp.MustCompile(`^[A-Za-z_-]{1,24}$`)
)

// document is a YAML file whose values are read on demand, so that only their variables must be set. Its errors quote
// no value.
type document struct {
	path      string
	lookupEnv func(string) (string, bool)
	variables map[string][]string // the submatches of variable, by marker
	warnings  []string
	err       error // the first
}

// parse returns the mapping at the top of the file.
func (d *document) parse(text []byte) (*section, error) {
	if !utf8.Valid(text) {
		return nil, fmt.Errorf("%s: save the file as UTF-8", d.path)
	}
	d.variables = map[string][]string{}
	text = variable.ReplaceAllFunc(text, func(found []byte) []byte {
		key := fmt.Sprintf("\ue000%d\ue001", len(d.variables))
		d.variables[key] = variable.FindStringSubmatch(string(found))
		return []byte(key)
	})
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	var root *yaml.Node
	for {
		var next yaml.Node
		switch err := decoder.Decode(&next); {
		case errors.Is(err, io.EOF):
			return d.section("", root), d.err
		case err != nil: // which may quote the text, and does not name the cause
			if _, problems := (resource.Decoder{}).Documents(d.path, text); len(problems) > 0 {
				return nil, problems
			}
			return nil, fmt.Errorf("%s: invalid YAML", d.path)
		case next.Content[0].ShortTag() == "!!null":
		case root != nil:
			return nil, fmt.Errorf("%s:%d: only one YAML document is allowed; remove the ---", d.path, next.Line)
		default:
			root = next.Content[0]
		}
	}
}

// section is a mapping. Reading a field removes it, and a field that is null counts as absent.
type section struct {
	*document
	prefix string // such as "discovery.consul."
	fields map[string]yaml.Node
	lines  map[string]int // of the fields that were read
	line   int
}

func (d *document) section(prefix string, n *yaml.Node) *section {
	s := &section{document: d, prefix: prefix, lines: map[string]int{}, line: 1}
	if n != nil {
		s.line = n.Line
		if n.Decode(&s.fields) != nil {
			s.fail("", "must be a mapping, with each field once")
		}
	}
	return s
}

func (s *section) describe(key, problem string) string {
	line, present := s.lines[key]
	if !present {
		line = s.line
	}
	name := strings.TrimSuffix(s.prefix+key, ".")
	if name == "" {
		name = "the file"
	}
	return fmt.Sprintf("%s:%d: %s %s", s.path, line, name, problem)
}

func (s *section) fail(key, problem string) {
	if s.err == nil {
		s.err = errors.New(s.describe(key, problem))
	}
}

func (s *section) warn(key, problem string) {
	s.warnings = append(s.warnings, s.describe(key, problem))
}

func (s *section) has(key string) bool {
	_, ok := s.fields[key]
	return ok
}

// take returns nil if the field is absent.
func (s *section) take(key string) *yaml.Node {
	n, ok := s.fields[key]
	if !ok {
		return nil
	}
	delete(s.fields, key)
	s.lines[key] = n.Line
	if n.ShortTag() == "!!null" {
		return nil
	}
	return dealias(&n)
}

func dealias(n *yaml.Node) *yaml.Node {
	if n.Alias != nil {
		return n.Alias
	}
	return n
}

func (s *section) child(key string) *section { return s.section(s.prefix+key+".", s.take(key)) }

// scalar returns a value as it is written, with its variables replaced.
func (s *section) scalar(key string, n *yaml.Node) string {
	if n.Kind != yaml.ScalarNode || !strings.HasPrefix(n.ShortTag(), "!!") {
		s.fail(key, "must be a single value; put it in quotes if it has special characters")
	}
	if strings.Contains(n.Value, "${{") {
		s.fail(key, "has an invalid variable; write ${{NAME}} or ${{NAME:=default}}")
	}
	return marker.ReplaceAllStringFunc(n.Value, func(found string) string {
		match := s.variables[found]
		if match == nil {
			return found
		}
		if value, ok := s.lookupEnv(match[1]); ok {
			return value
		}
		if match[2] == "" {
			s.fail(key, fmt.Sprintf("needs the environment variable %s; set it, or write a default: ${{%[1]s:=value}}", match[1]))
		}
		return strings.TrimSpace(match[3])
	})
}

func (s *section) text(key, absent string) string {
	if n := s.take(key); n != nil {
		return s.scalar(key, n)
	}
	return absent
}

func (s *section) list(key string) (values []string) {
	n := s.take(key)
	if n == nil {
		return nil
	}
	if n.Kind != yaml.SequenceNode || len(n.Content) == 0 {
		s.fail(key, "must be a list with at least one entry")
	}
	for _, item := range n.Content {
		values = append(values, s.scalar(key, dealias(item)))
	}
	return values
}

func (s *section) number(key string, absent, least int) int {
	const most = 1_000_000
	n, err := strconv.Atoi(s.text(key, strconv.Itoa(absent)))
	if err != nil || n < least || n > most {
		s.fail(key, fmt.Sprintf("must be a whole number from %d to %d, without a unit", least, most))
	}
	return n
}

// enabled returns a boolean whose default is true.
func (s *section) enabled(key string) bool {
	value, err := strconv.ParseBool(s.text(key, "true"))
	if err != nil {
		s.fail(key, "must be true or false")
	}
	return value
}

func (s *section) ignore(key, reason string) {
	if s.take(key) != nil {
		s.warn(key, "has no effect: "+reason)
	}
}

func (s *section) refuse(key, remedy string) {
	if s.take(key) != nil {
		s.fail(key, "is not supported; "+remedy)
	}
}

// finish fails if a field has not been read.
func (s *section) finish(known string) {
	for _, key := range slices.Sorted(maps.Keys(s.fields)) {
		s.take(key)
		if fieldName.MatchString(key) {
			s.fail(key, "is unknown; use "+known)
		} else {
			s.line = s.lines[key]
			s.fail("", "has an unknown field; write a space after each colon, and use "+known)
		}
	}
}
