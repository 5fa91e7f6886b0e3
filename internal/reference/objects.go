package reference

import (
	"regexp"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/protodoc"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Entry is an object or a field with its reference, which is the comment in the .proto
// file: text, then lines of the form `Default: 60`.
type Entry struct {
	// Path is `route`, or `route.timeout.connect`.
	Path    string   `json:"path"`
	Type    string   `json:"type"`
	Text    string   `json:"text"`
	Default string   `json:"default,omitempty"`
	Values  string   `json:"values,omitempty"`
	Also    []string `json:"also,omitempty"` // other names of a field
	Example string   `json:"example,omitempty"`
	Fields  []*Entry `json:"fields,omitempty"`

	// Object names the object that a field holds, or a list of which.
	Object string `json:"-"`
	// Field is nil for an object, and for a field that only files have.
	Field protoreflect.FieldDescriptor `json:"-"`
}

// Name is the last part of the path.
func (e *Entry) Name() string { return e.Path[strings.LastIndexByte(e.Path, '.')+1:] }

// Objects are all that can be explained: the kinds, group, and what they consist of.
type Objects struct {
	List   []*Entry
	ByName map[string]*Entry
}

// Read returns the objects of this program.
func Read() *Objects {
	o := &Objects{ByName: map[string]*Entry{}}
	comments := protodoc.Comments("resources.proto", "group.proto")
	var todo []protoreflect.MessageDescriptor
	kinds := (&musterv1.Resource{}).ProtoReflect().Descriptor().Fields()
	for i := range kinds.Len() {
		todo = append(todo, kinds.Get(i).Message())
	}
	todo = append(todo, (&musterv1.Group{}).ProtoReflect().Descriptor())
	for ; len(todo) > 0; todo = todo[1:] {
		if name := messageName(todo[0]); o.ByName[name] == nil {
			todo = append(todo, o.add(name, todo[0], comments)...)
		}
	}
	return o
}

// add adds a message, and returns those that its fields hold.
func (o *Objects) add(name string, m protoreflect.MessageDescriptor, comments map[string][]string) (held []protoreflect.MessageDescriptor) {
	object := &Entry{Path: name, Type: "object", Object: name}
	o.List, o.ByName[name] = append(o.List, object), object
	inFiles := object.read(comments[string(m.Name())])
	for i := range m.Fields().Len() {
		fd := m.Fields().Get(i)
		if fd.Name() == "wide_priority" { // in files it is part of priority
			continue
		}
		f := &Entry{Path: name + "." + string(fd.Name()), Field: fd}
		f.Type, f.Object = fieldType(fd)
		f.read(comments[string(m.Name())+"."+string(fd.Name())])
		object.Fields = append(object.Fields, f)
		if f.Object != "" {
			held = append(held, fd.Message())
		}
	}
	for _, line := range inFiles {
		field, rest, _ := strings.Cut(line, ": ")
		kind, text, _ := strings.Cut(rest, ". ")
		object.Fields = append(object.Fields, &Entry{
			Path: name + "." + field, Type: kind, Text: text + " In files only.", Object: strings.TrimPrefix(kind, "list of "),
		})
	}
	return held
}

// FieldsOf returns the fields of an object, or of what a field holds.
func (o *Objects) FieldsOf(e *Entry) []*Entry {
	if object := o.ByName[e.Object]; object != nil {
		return object.Fields
	}
	return nil
}

// fieldType names the type of a field, and the object that it holds.
func fieldType(fd protoreflect.FieldDescriptor) (name, object string) {
	switch {
	case fd.IsMap():
		name, _ = fieldType(fd.MapValue())
		return "map of string to " + name, ""
	case fd.Kind() == protoreflect.StringKind:
		name = "string"
	case fd.Kind() == protoreflect.BoolKind:
		name = "boolean"
	case fd.Kind() == protoreflect.DoubleKind:
		name = "number"
	case fd.Message() == nil:
		name = "integer"
	case fd.Message().FullName() == "google.protobuf.ListValue":
		name = "list"
	case fd.Message().FullName() == "google.protobuf.Timestamp":
		name = "time"
	case fd.Message().ParentFile().Package() != "muster.v1":
		name = "object"
	default:
		name = messageName(fd.Message())
		object = name
	}
	if fd.IsList() {
		name = "list of " + name
	}
	return name, object
}

// read takes what a comment says. Lines that are indented belong to the heading above them:
// an example, or fields that only files have, which are returned.
func (e *Entry) read(comment []string) (inFiles []string) {
	var text, example []string
	block := &text
	for _, line := range comment {
		name, value, tagged := strings.Cut(line, ":")
		indented, isIndented := strings.CutPrefix(line, "\t")
		value = strings.TrimSpace(value)
		switch {
		case isIndented:
			*block = append(*block, indented)
		case tagged && name == "Default":
			e.Default = value
		case tagged && name == "Values":
			e.Values = value
		case tagged && name == "Also":
			e.Also = strings.Split(value, ", ")
		case tagged && name == "Example" && value != "":
			e.Example = value
		case line == "Example:":
			block = &example
		case line == "In files also:":
			block = &inFiles
		default:
			text = append(text, line)
		}
	}
	e.Text = strings.TrimSpace(strings.Join(text, "\n"))
	if len(example) > 0 {
		e.Example = strings.Join(example, "\n")
	}
	return inFiles
}

var capital = regexp.MustCompile(`(\w)([A-Z])`)

// messageName is the message's name as files write names: `upstream_tls`.
func messageName(m protoreflect.MessageDescriptor) string {
	return strings.ToLower(capital.ReplaceAllString(string(m.Name()), "${1}_$2"))
}
