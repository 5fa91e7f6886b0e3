package schema

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// With references, a small schema can describe a tree of any size.
const (
	maxFields   = 200 // of one plugin
	maxDepth    = 5
	maxChoices  = 50
	maxDefaults = 32 << 10 // bytes, of one plugin
)

// jsonSchema turns the JSON Schema of a custom plugin into objects that form a tree. It follows `properties`, `items` and references
// within the schema, and ignores a keyword whose value has the wrong type.
type jsonSchema struct {
	out  *musterv1.GetSchemaResponse
	root config
	// left is how many more fields it may describe.
	left int
	// defaults is the size of the defaults that it has encoded.
	defaults int
}

// resolve returns the subschema that a value is or refers to, or nil.
func (r *jsonSchema) resolve(value any) config {
	for range maxDepth {
		s, _ := value.(config)
		ref, refers := s["$ref"].(string)
		if !refers {
			return s
		}
		path := strings.Split(ref, "/")
		if path[0] != "#" {
			return nil
		}
		value = r.root
		for _, name := range path[1:] {
			parent, _ := value.(config)
			if value = parent[strings.ReplaceAll(strings.ReplaceAll(name, "~1", "/"), "~0", "~")]; value == nil {
				return nil
			}
		}
	}
	return nil
}

func (r *jsonSchema) add(o *musterv1.SchemaObject) uint32 {
	if len(o.GetFields()) == 0 {
		return 0
	}
	r.out.Objects = append(r.out.Objects, o)
	return uint32(len(r.out.GetObjects()) - 1)
}

// object describes the properties of a subschema, and returns a value with the required ones. It describes none if the
// subschema is among those above it.
func (r *jsonSchema) object(value any, above []config) (*musterv1.SchemaObject, config) {
	o, example, s := &musterv1.SchemaObject{}, config{}, r.resolve(value)
	same := func(other config) bool { return reflect.ValueOf(other).Pointer() == reflect.ValueOf(s).Pointer() }
	if r.left == 0 || len(above) == maxDepth || slices.ContainsFunc(above, same) {
		return o, example
	}
	properties, _ := s["properties"].(config)
	required, _ := s["required"].([]any)
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(properties)), func(name string) bool {
		return name == "_meta" || len(name) > maxText || properties[name] == false
	})
	names = names[:min(len(names), r.left)]
	r.left -= len(names) // before the nested fields, which matter less
	for _, name := range names {
		f, sample := r.field(r.resolve(properties[name]), append(slices.Clip(above), s))
		f.Name, f.Required = name, slices.Contains(required, any(name))
		o.Fields = append(o.Fields, f)
		if f.GetRequired() {
			example[name] = sample
		}
	}
	return o, example
}

// field describes a property, and returns a value for the user to replace.
func (r *jsonSchema) field(s config, above []config) (*musterv1.SchemaField, any) {
	text, _ := s["description"].(string)
	f := &musterv1.SchemaField{Type: typeOf(s), Text: clip(text)}
	sample := map[string]any{"integer": 0, "number": 0, "boolean": false, "list": []any{}, "string": "", "any": ""}[f.GetType()]
	choices := scalarsOf(s)
	switch f.GetType() {
	case "object":
		o, example := r.object(s, above)
		f.Object, sample = r.add(o), example
	case "list":
		if items := r.resolve(s["items"]); items != nil {
			o, _ := r.object(items, above)
			f.Type, f.Items, choices = "list of "+typeOf(items), r.add(o), scalarsOf(items)
		}
	case "boolean":
		f.Choices = []string{"true", "false"}
	default:
		if least, has := s["minimum"].(float64); has {
			sample = least
		}
		if len(choices) > 0 {
			sample = choices[0]
		}
	}
	if len(choices) > 0 {
		f.Choices = nil
		for _, value := range choices {
			f.Choices = append(f.Choices, asJSON(value))
		}
		f.Values = clip(strings.Join(f.GetChoices(), ", "))
	}
	if value, has := s["default"]; has && r.defaults < maxDefaults {
		text := asJSON(value)
		f.DefaultValue, sample, r.defaults = clip(text), value, r.defaults+len(text)
	}
	return f, sample
}

func typeOf(s config) string {
	name, _ := s["type"].(string)
	if name == "" && s["properties"] != nil {
		return "object"
	}
	known := map[string]string{"array": "list", "object": "object", "string": "string", "integer": "integer", "number": "number", "boolean": "boolean"}
	return cmp.Or(known[name], "any")
}

// scalarsOf returns the first values of an `enum` that can be offered in a list.
func scalarsOf(s config) (scalars []any) {
	const longest = 100
	values, _ := s["enum"].([]any)
	for _, value := range values[:min(len(values), maxChoices)] {
		switch value := value.(type) {
		case bool, float64:
			scalars = append(scalars, value)
		case string:
			if len(value) <= longest {
				scalars = append(scalars, value)
			}
		}
	}
	return scalars
}
