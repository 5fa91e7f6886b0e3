package release

import (
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/protowalk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// added is the difference between this program and previous.txt. `make generate` writes it.
//
//go:embed added.txt
var added string

// Added returns what this release knows and the previous one does not.
var Added = sync.OnceValue(func() *Additions { return ParseAdditions(added) })

// Additions is a set of fields, plugins and values. It is immutable.
type Additions struct {
	scopes map[string][]addition
	// inObjects is false if no object can have an addition. Most of a command need not be visited then.
	inObjects bool
}

// addition is a field of a scope. Without a path it is the whole scope.
type addition struct {
	path []string
	// known matches the values that are not new; nil if the field itself is new.
	known *regexp.Regexp
}

// ParseAdditions reads lines with a scope and one field.
//
// A scope is a protobuf message (`Route`), a plugin in a kind of object (`cors@route`), or `_meta`, which is common to all
// plugins. A field is a dotted path in which `*` is any key and lists are transparent. With `field=PATTERN`, only the values that
// do not match the whole regular expression are new. A plugin without a field is new as a whole.
func ParseAdditions(text string) *Additions {
	a := &Additions{scopes: map[string][]addition{}}
	for line := range strings.Lines(text) {
		scope, field, hasField := strings.Cut(strings.TrimSpace(line), " ")
		if scope == "" || scope == "#" {
			continue
		}
		var one addition
		path, pattern, hasPattern := strings.Cut(field, "=")
		if hasField {
			one.path = strings.Split(path, ".")
		}
		if hasPattern {
			one.known = regexp.MustCompile(`(?s)^(?:` + pattern + `)$`)
		}
		a.scopes[scope] = append(a.scopes[scope], one)
		ofObject := musterv1.File_muster_v1_resources_proto.Messages().ByName(protoreflect.Name(scope)) != nil
		a.inObjects = a.inObjects || ofObject || scope == "_meta" || strings.Contains(scope, "@")
	}
	return a
}

// In returns the path of an addition in a command or an object, such as `route.plugins.cors.max_age`, or "".
func (a *Additions) In(m proto.Message) string {
	return strings.TrimPrefix(walk{a, true}.message(m.ProtoReflect()), ".")
}

// FieldIn is [Additions.In] for protobuf fields only. These are what a command line of the previous release loses when it reads an
// object and writes it back; it keeps plugins and values that it does not know.
func (a *Additions) FieldIn(m proto.Message) string {
	return strings.TrimPrefix(walk{a, false}.message(m.ProtoReflect()), ".")
}

// walk searches a message. Its methods return a path with a leading separator, or "". Paths are built on the way back, so
// that a message without additions costs none.
type walk struct {
	*Additions
	values bool // also search plugins and values
}

func (w walk) message(m protoreflect.Message) (path string) {
	d := m.Descriptor()
	ofObject := d.ParentFile() == musterv1.File_muster_v1_resources_proto
	if d.ParentFile().Package() != "muster.v1" || (ofObject && !w.inObjects) {
		return ""
	}
	for _, one := range w.scopes[string(d.Name())] {
		if fd := d.Fields().ByName(protoreflect.Name(one.path[0])); m.Has(fd) && (one.known == nil || (w.values && one.inField(fd, m.Get(fd)))) {
			return "." + one.path[0]
		}
	}
	if upstream, ok := m.Interface().(*musterv1.Upstream); ok && w.values {
		if path := newCombination(upstream); path != "" {
			return path
		}
	}
	if metadata, ok := m.Interface().(*musterv1.PluginMetadata); ok && w.values {
		if rest, found := w.plugin(metadata.GetId()+"@plugin_metadata", metadata.GetMetadata()); found {
			return ".metadata" + rest
		}
	}
	protowalk.Nested(m, func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if rest := w.nested(fd, v); rest != "" {
			path = "." + string(fd.Name()) + rest
		}
		return path == ""
	})
	return path
}

func (w walk) nested(fd protoreflect.FieldDescriptor, v protoreflect.Value) string {
	switch {
	case fd.IsMap() && fd.Name() == "plugins" && w.values:
		return w.plugins(kindOf(fd.ContainingMessage()), v.Map())
	case fd.IsMap() || fd.Message() == nil:
		return ""
	case !fd.IsList():
		return w.message(v.Message())
	}
	for i := range v.List().Len() {
		if rest := w.message(v.List().Get(i).Message()); rest != "" {
			return fmt.Sprintf("[%d]%s", i, rest)
		}
	}
	return ""
}

// kindOf returns the name of the field of Resource that has a message.
func kindOf(object protoreflect.MessageDescriptor) string {
	fields := (*musterv1.Resource)(nil).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if fields.Get(i).Message() == object {
			return string(fields.Get(i).Name())
		}
	}
	return ""
}

func (w walk) plugins(kind string, plugins protoreflect.Map) (path string) {
	plugins.Range(func(name protoreflect.MapKey, v protoreflect.Value) bool {
		config, _ := v.Message().Interface().(*structpb.Struct)
		rest, found := w.plugin(name.String()+"@"+kind, config)
		if !found {
			rest, found = w.plugin("_meta", config.GetFields()["_meta"].GetStructValue())
			rest = "._meta" + rest
		}
		// The smallest path wins, so that the result does not depend on the order of the map.
		if found && (path == "" || "."+name.String()+rest < path) {
			path = "." + name.String() + rest
		}
		return true
	})
	return path
}

func (w walk) plugin(scope string, config *structpb.Struct) (rest string, found bool) {
	for _, one := range w.scopes[scope] {
		if one.inValue(one.path, structpb.NewStructValue(config)) {
			return strings.Join(append([]string{""}, one.path...), "."), true
		}
	}
	return "", false
}

// inField reports whether a protobuf field has a new value.
func (a addition) inField(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
	isNew := func(v protoreflect.Value) bool {
		if list, ok := v.Interface().(protoreflect.Message); ok {
			values, _ := list.Interface().(*structpb.ListValue)
			return a.inValue(nil, structpb.NewListValue(values))
		}
		return !a.known.MatchString(v.String())
	}
	if !fd.IsList() {
		return isNew(v)
	}
	for i := range v.List().Len() {
		if isNew(v.List().Get(i)) {
			return true
		}
	}
	return false
}

// inValue reports whether a JSON value has the addition at the rest of its path.
func (a addition) inValue(path []string, v *structpb.Value) bool {
	if len(path) == 0 && a.known == nil {
		return true
	}
	switch kind := v.GetKind().(type) {
	case *structpb.Value_ListValue:
		return slices.ContainsFunc(kind.ListValue.GetValues(), func(item *structpb.Value) bool { return a.inValue(path, item) })
	case *structpb.Value_StructValue:
		for name, field := range kind.StructValue.GetFields() {
			if (len(path) == 0 || path[0] == name || path[0] == "*") && a.inValue(path[min(len(path), 1):], field) {
				return true
			}
		}
		return false
	}
	return len(path) == 0 && !a.known.MatchString(fmt.Sprint(v.AsInterface()))
}
