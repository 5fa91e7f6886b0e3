package settings

import (
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// FillDefaults gives the missing properties in a decoded JSON value their defaults, and reports whether it has
// added any. It follows properties, items, allOf and $ref of schemas from [CompileSchema]. The value then shares
// the defaults with the schemas, and must not be changed.
func FillDefaults(value any, schemas ...*jsonschema.Schema) (filled bool) {
	var all []*jsonschema.Schema
	for queue := slices.Clone(schemas); len(queue) > 0; queue = queue[1:] {
		if s := queue[0]; s != nil && !slices.Contains(all, s) {
			all, queue = append(all, s), append(append(queue, s.Ref), s.AllOf...)
		}
	}
	switch value := value.(type) {
	case []any:
		below := itemSchemas(all)
		for i := 0; below != nil && i < len(value); i++ {
			filled = FillDefaults(value[i], below...) || filled
		}
	case map[string]any:
		filled = fillObject(value, all)
	}
	return filled
}

// itemSchemas returns the schemas that apply to all items of an array.
func itemSchemas(all []*jsonschema.Schema) (below []*jsonschema.Schema) {
	for _, s := range all {
		for _, extension := range s.Extensions {
			if each, ok := extension.(items); ok && each.from == 0 {
				below = append(below, each.schema)
			}
		}
	}
	return below
}

func fillObject(object map[string]any, all []*jsonschema.Schema) (filled bool) {
	below := map[string][]*jsonschema.Schema{}
	for _, s := range all {
		for name, property := range s.Properties {
			below[name] = append(below[name], property)
		}
	}
	for name, schemas := range below {
		if value, given := object[name]; given {
			filled = FillDefaults(value, schemas...) || filled
		} else if at := slices.IndexFunc(schemas, func(s *jsonschema.Schema) bool { return s.Default != nil }); at >= 0 {
			object[name], filled = *schemas[at].Default, true
		}
	}
	return filled
}
