package convert

import (
	"encoding/json"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/resource"
)

// value is a value of a document, and remembers whether somebody asked for it: what
// nobody did was not carried over. All methods work on nil, which is an absent value.
type value struct {
	file, path   string
	line, column int
	// data is nil, a bool, a json.Number, a string, a []*value or a []member.
	data any
	read bool
	// expected is what a reader asked for and did not find, such as "a number".
	expected string
	parent   *value
	// index has the members of a large object by name.
	index map[string]*value
	// duplicate is set if the field was written again with the same value, and that was dropped.
	duplicate bool
}

// maxUnindexed is the most members that are searched one by one.
const maxUnindexed = 16

type member struct {
	name string
	*value
}

func newValue(file, path string, from *resource.Value) *value {
	v := &value{file: file, path: path, line: from.Line, column: from.Column, data: from.Data}
	switch data := from.Data.(type) {
	case []*resource.Value:
		items := make([]*value, len(data))
		for i, item := range data {
			items[i] = newValue(file, path+"["+strconv.Itoa(i)+"]", item)
			items[i].parent = v
		}
		v.data = items
	case []resource.Member:
		members, first := make([]member, 0, len(data)), make(map[string]member, len(data))
		for _, m := range data {
			field := member{m.Name, newValue(file, below(path, m.Name), m.Value)}
			if field.parent = v; m.Value.Line != m.Line {
				field.line, field.column = m.Line, m.Column
			}
			if earlier, repeated := first[m.Name]; !repeated {
				first[m.Name] = field
			} else if earlier.equal(field.value) {
				earlier.duplicate = true
				continue
			}
			members = append(members, field)
		}
		v.data = members
	}
	return v
}

// equal reports whether two values have the same data, with fields in any order.
func (v *value) equal(other *value) bool {
	switch data := v.data.(type) {
	case []*value:
		items, isList := other.data.([]*value)
		return isList && slices.EqualFunc(data, items, (*value).equal)
	case []member:
		members, isObject := other.data.([]member)
		return isObject && len(data) == len(members) && !slices.ContainsFunc(data, func(m member) bool {
			return m.repeats() || other.peek(m.name) == nil || !m.equal(other.peek(m.name))
		})
	}
	return v.data == other.data
}

// duplicates visits the fields that were written twice with the same value.
func (v *value) duplicates(visit func(*value)) {
	if v.duplicate {
		visit(v)
	}
	items, _ := v.data.([]*value)
	for _, item := range items {
		item.duplicates(visit)
	}
	for _, m := range v.fields() {
		m.duplicates(visit)
	}
}

// below is the path of a field.
func below(path, name string) string {
	segment := resource.FieldPath(name)
	if path == "" || segment[0] == '[' {
		return path + segment
	}
	return path + "." + segment
}

// get returns the value under a path of names, nil when there is none.
func (v *value) get(names ...string) *value {
	for _, name := range names {
		if v == nil {
			return nil
		}
		v.read = true
		if v = v.peek(name); v == nil {
			return nil
		}
		v.read = true
	}
	if v == nil || v.data == nil {
		return nil
	}
	return v
}

// has says whether there is such a field, without reading it.
func (v *value) has(name string) bool {
	field := v.peek(name)
	return field != nil && field.data != nil
}

// peek returns a field without reading it.
func (v *value) peek(name string) *value {
	members := v.fields()
	if len(members) <= maxUnindexed {
		if at := slices.IndexFunc(members, func(m member) bool { return m.name == name }); at >= 0 {
			return members[at].value
		}
		return nil
	}
	if v.index == nil {
		v.index = make(map[string]*value, len(members))
		for _, m := range slices.Backward(members) {
			v.index[m.name] = m.value
		}
	}
	return v.index[name]
}

// repeats reports whether a member has the name of an earlier one, which hides it from get.
func (m member) repeats() bool { return m.parent.peek(m.name) != m.value }

// fields returns the fields of an object without reading them.
func (v *value) fields() []member {
	if v == nil {
		return nil
	}
	members, _ := v.data.([]member)
	return members
}

// ignore passes over fields that mean nothing here.
func (v *value) ignore(names ...string) {
	for _, name := range names {
		v.get(name).plain()
	}
}

// members returns the fields of an object.
func (v *value) members() []member {
	if v == nil {
		return nil
	}
	v.read = true
	members, _ := v.data.([]member)
	for _, m := range members {
		m.read = true
	}
	return members
}

// items returns the elements of a list; anything else but null is a list of one.
func (v *value) items() []*value {
	if v == nil || v.data == nil {
		return nil
	}
	v.read = true
	items, isList := v.data.([]*value)
	if !isList {
		return []*value{v}
	}
	for _, item := range items {
		item.read = true
	}
	return items
}

// text returns a string, or a number or boolean as it is written.
func (v *value) text() string {
	if v == nil {
		return ""
	}
	v.read = true
	switch data := v.data.(type) {
	case string:
		return data
	case json.Number:
		return data.String()
	case bool:
		return strconv.FormatBool(data)
	}
	return ""
}

// withText returns a value that stands at the same place, and has another text.
func (v *value) withText(text string) *value {
	return &value{file: v.file, path: v.path, line: v.line, column: v.column, parent: v.parent, data: text}
}

// texts returns the strings of a list, or of a text with commas between them.
func (v *value) texts() []string {
	if v == nil {
		return nil
	}
	if _, isList := v.data.([]*value); !isList {
		return splitList(v.text())
	}
	var texts []string
	for _, item := range v.items() {
		texts = append(texts, item.text())
	}
	return texts
}

// splitList returns the words of a text that has commas between them.
func splitList(text string) []string {
	words := strings.Split(text, ",")
	for i, word := range words {
		words[i] = strings.TrimSpace(word)
	}
	return slices.DeleteFunc(words, func(word string) bool { return word == "" })
}

// number returns a number, also one in quotes, else the fallback. Any other value becomes invalid.
func (v *value) number(fallback float64) float64 {
	if n, ok := v.asNumber(); ok {
		return n
	}
	v.expect("a number")
	return fallback
}

// integer is number(0) as the nearest integer of 64 bits. Digits alone are read exactly.
func (v *value) integer() int64 {
	if n, err := strconv.ParseInt(v.text(), 10, 64); err == nil {
		return n
	}
	n, _ := big.NewFloat(v.number(0)).Int64()
	return n
}

// asNumber is number for a value that may also be something else, such as the name of a port.
func (v *value) asNumber() (n float64, ok bool) {
	if n, err := strconv.ParseFloat(v.text(), 64); err == nil && !math.IsNaN(n) && !math.IsInf(n, 0) {
		return n, true
	}
	return 0, false
}

// is returns a boolean in any spelling of YAML 1.1, also one in quotes, else the fallback. Any other
// value becomes invalid.
func (v *value) is(fallback bool) bool {
	if b, ok := v.asBool(); ok {
		return b
	}
	v.expect("true or false")
	return fallback
}

func (v *value) asBool() (b, ok bool) {
	switch strings.ToLower(v.text()) {
	case "true", "yes", "on":
		return true, true
	case "false", "no", "off":
		return false, true
	}
	return false, false
}

// expect marks a value as invalid, unless it is absent or empty.
func (v *value) expect(what string) {
	if v != nil && !v.empty() {
		v.expected = what
	}
}

// invalid reports whether a reader has found a value of the wrong type here.
func (v *value) invalid() bool { return v != nil && v.expected != "" }

// plain returns the whole value as structpb takes it.
func (v *value) plain() any {
	if v == nil {
		return nil
	}
	v.read = true
	switch data := v.data.(type) {
	case json.Number:
		return v.number(0)
	case []*value:
		items := make([]any, len(data))
		for i, item := range data {
			items[i] = item.plain()
		}
		return items
	case []member:
		return v.object()
	}
	return v.data
}

// object returns a whole object as structpb takes it.
func (v *value) object() map[string]any {
	members := v.members()
	object := make(map[string]any, len(members))
	for _, m := range members {
		object[m.name] = m.plain()
	}
	return object
}

// unread visits the topmost values that hold something, and that nobody asked for or that are invalid.
func (v *value) unread(visit func(*value)) {
	if v == nil || v.empty() {
		return
	}
	if !v.read || v.invalid() {
		visit(v)
		return
	}
	switch data := v.data.(type) {
	case []*value:
		for _, item := range data {
			item.unread(visit)
		}
	case []member:
		for _, m := range data {
			m.unread(visit)
		}
	}
}

func (v *value) empty() bool {
	switch data := v.data.(type) {
	case nil:
		return true
	case string:
		return data == ""
	case []*value:
		return len(data) == 0
	case []member:
		return !slices.ContainsFunc(data, func(m member) bool { return !m.empty() })
	}
	return false
}
