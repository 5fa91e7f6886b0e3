package apisixapi

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// APISIX returns an object as it was written, and muster stores its meaning. The form is the difference: a list of
// marks such as `uris:single upstream.nodes:map`. It is stored with the object, so the names of notations must not change.
//
// A form holds no values, and a notation is applied only where it keeps the meaning. So no form can reveal a
// secret, or make an object look like another one.

// field is a field of a message, in the JSON object that has it or lacks it.
type field struct {
	protoreflect.FieldDescriptor
	in   object
	kind musterv1.Kind // of the resource
}

func (f field) name() string { return string(f.Name()) }
func (f field) value() any   { return f.in[f.name()] }
func (f field) set(v any)    { f.in[f.name()] = v }

func (f field) is(name protoreflect.FullName) bool { return f.FullName() == "muster.v1."+name }

// notation is another way to write the value of a field.
type notation struct {
	name  string
	used  func(written field) bool
	apply func(stored field)
}

// notations are in the order in which they are applied.
var notations = []notation{
	{"star", usesStar, toStar},
	{"single", func(f field) bool { return f.shortName() != "" && f.in[f.shortName()] != nil }, toSingle},
	{"map", func(f field) bool { _, is := f.value().(object); return is && f.is("Upstream.nodes") }, toMap},
	{"number", func(f field) bool { _, is := f.value().(json.Number); return is && f.isID() }, toNumber},
	{"empty", usesEmpty, toEmpty},
	{"http", func(f field) bool { return f.is("Service.type") && f.value() == "http" }, toHTTP},
	{"omitted", func(f field) bool { return f.value() == nil && f.isFilledIn() }, toOmitted},
	checkDefault("http_method", "GET"),
	checkDefault("http_req_body", ""),
}

// checkDefault is the notation of a field of active checks that muster accepts only with APISIX's default, and does not store.
func checkDefault(name, value string) notation {
	return notation{name, func(f field) bool { return f.is("Checks.active") && f.nested()[name] == value }, func(f field) {
		if check := f.nested(); check != nil && f.is("Checks.active") {
			check[name] = value
		}
	}}
}

// formOf returns the form of a valid object.
func formOf(kind musterv1.Kind, written object) string {
	if kind == musterv1.Kind_KIND_PLUGIN_METADATA { // free-form
		return ""
	}
	var marks []string
	var visit func(m protoreflect.MessageDescriptor, in object, prefix string)
	visit = func(m protoreflect.MessageDescriptor, in object, prefix string) {
		for i := range m.Fields().Len() {
			f := field{m.Fields().Get(i), in, kind}
			for _, n := range notations {
				if n.used(f) {
					marks = append(marks, prefix+f.name()+":"+n.name)
				}
			}
			if inner := f.nested(); inner != nil {
				visit(f.Message(), inner, prefix+f.name()+".")
			}
		}
	}
	visit(kindField(kind).Message(), written, "")
	return strings.Join(marks, " ")
}

// scalarForm returns the form of a write on a path without /groups/GROUP, given which lists it wrote as one value. Such an
// object reads back with lists everywhere. The form only lets a patch remove them under the name that wrote them.
func scalarForm(kind musterv1.Kind, isScalar func(field) bool) string {
	var marks []string
	for _, name := range []string{"hosts", "remote_addrs", "snis"} {
		if f, found := fieldAt(kind, object{}, name); found && f.shortName() != "" && isScalar(f) {
			marks = append(marks, name+":scalar")
		}
	}
	return strings.Join(marks, " ")
}

// wasScalar reports whether a form says that an optional list was written as one value, on whichever path.
func wasScalar(form, list string) bool {
	marks := strings.Fields(form)
	return list != "uris" && (slices.Contains(marks, list+":scalar") || slices.Contains(marks, list+":single"))
}

// applyForm rewrites a stored object in a form. It ignores the marks that it does not know, and their order:
// a notation that followed "omitted" would take the field for an empty one.
func applyForm(kind musterv1.Kind, stored object, form string) {
	marks := strings.Fields(form)
	for _, n := range notations {
		for _, mark := range marks {
			path, name, _ := strings.Cut(mark, ":")
			if name != n.name {
				continue
			}
			if f, found := fieldAt(kind, stored, path); found {
				n.apply(f)
			}
		}
	}
}

func fieldAt(kind musterv1.Kind, in object, path string) (f field, found bool) {
	m := kindField(kind).Message()
	for name := range strings.SplitSeq(path, ".") {
		if in == nil || m.Fields().ByName(protoreflect.Name(name)) == nil || kind == musterv1.Kind_KIND_PLUGIN_METADATA {
			return field{}, false
		}
		f = field{m.Fields().ByName(protoreflect.Name(name)), in, kind}
		m, in = f.Message(), f.nested()
	}
	return f, true
}

// nested returns the value of a field that is one of muster's messages, or nil.
func (f field) nested() object {
	inner, _ := f.value().(object)
	if f.Message() == nil || f.IsList() || f.IsMap() || f.Message().ParentFile() != f.ParentFile() {
		return nil
	}
	return inner
}

func usesStar(f field) bool {
	uris, _ := f.value().([]any)
	return f.is("Route.uris") && (f.in["uri"] == "*" || slices.Contains(uris, "*"))
}

func toStar(f field) {
	uris, _ := f.value().([]any)
	if i := slices.Index(uris, "/*"); i >= 0 && f.is("Route.uris") {
		uris[i] = "*"
	}
}

// shortName returns the name under which a list can be written as its only value, or "".
func (f field) shortName() string {
	if f.is("Route.uris") || f.is("Route.hosts") || f.is("Route.remote_addrs") || f.is("Ssl.snis") {
		return strings.TrimSuffix(f.name(), "s")
	}
	return ""
}

func toSingle(f field) {
	if list, _ := f.value().([]any); len(list) == 1 && f.shortName() != "" {
		f.in[f.shortName()] = list[0]
		delete(f.in, f.name())
	}
}

func toMap(f field) {
	nodes, isList := f.value().([]any)
	if !isList || !f.is("Upstream.nodes") {
		return
	}
	weights := object{}
	for _, n := range nodes {
		node, _ := n.(object)
		if name := nodeName(node); weights[name] == nil && node["weight"] != nil && node["priority"] == nil && node["metadata"] == nil {
			weights[name] = node["weight"]
		}
	}
	if len(weights) == len(nodes) {
		f.set(weights)
	}
}

func (f field) isID() bool { return f.name() == "id" || strings.HasSuffix(f.name(), "_id") }

var decimal = regexp.MustCompile(`^(0|[1-9][0-9]*)$`)

func toNumber(f field) {
	if id, _ := f.value().(string); f.isID() && decimal.MatchString(id) {
		f.set(json.Number(id))
	}
}

func usesEmpty(f field) bool {
	switch value := f.value().(type) {
	case []any:
		return len(value) == 0 && f.IsList() && (!f.is("Upstream.nodes") || f.in["discovery_type"] != nil) // other upstreams always have them
	case object:
		return len(value) == 0 && f.IsMap()
	}
	return f.value() == ""
}

func toEmpty(f field) {
	switch {
	case f.value() != nil || f.HasPresence() || (f.shortName() != "" && f.in[f.shortName()] != nil):
	case f.IsMap():
		f.set(object{})
	case f.IsList():
		f.set([]any{})
	case f.Kind() == protoreflect.StringKind:
		f.set("")
	}
}

func toHTTP(f field) {
	if f.is("Service.type") && f.value() == nil {
		f.set("http")
	}
}

// isFilledIn reports whether muster can give the field a value that was not written.
func (f field) isFilledIn() bool {
	return f.is("Service.type") || (f.is("Upstream.scheme") && f.kind == musterv1.Kind_KIND_STREAM_ROUTE)
}

func toOmitted(f field) {
	if f.isFilledIn() && (f.value() == "tcp" || f.value() == "stream") {
		delete(f.in, f.name())
	}
}
