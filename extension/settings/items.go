package settings

import (
	"maps"
	"slices"
	"strconv"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// items checks a list from an index on, up to its first bad item. The library would keep an error of
// hundreds of bytes for each, and an item takes two bytes of a body.
type items struct {
	from   int
	schema *jsonschema.Schema
}

// Validate implements jsonschema.SchemaExt.
func (c items) Validate(ctx *jsonschema.ValidatorContext, v any) {
	list, _ := v.([]any)
	for i := c.from; i < len(list); i++ {
		if err := ctx.Validate(c.schema, list[i], []string{strconv.Itoa(i)}); err != nil {
			ctx.AddErr(err)
			return
		}
	}
}

// replaceItems puts items in place of the library's check, in a schema and those below it. A schema that
// it does not reach decides the same, at the library's cost.
func replaceItems(s *jsonschema.Schema, seen map[*jsonschema.Schema]bool) {
	if s == nil || seen[s] {
		return
	}
	seen[s] = true
	first, rest := s.PrefixItems, s.Items2020
	s.Items2020 = nil
	switch given := s.Items.(type) {
	case *jsonschema.Schema:
		rest, s.Items, s.AdditionalItems = given, nil, nil
	case []*jsonschema.Schema:
		first = given
		if more, ok := s.AdditionalItems.(*jsonschema.Schema); ok {
			rest, s.AdditionalItems = more, nil
		}
	}
	if rest != nil {
		s.Extensions = append(s.Extensions, items{len(first), rest})
	}
	others, _ := s.AdditionalProperties.(*jsonschema.Schema)
	below := slices.Concat(first, s.AllOf, s.AnyOf, s.OneOf, slices.Collect(maps.Values(s.Properties)), slices.Collect(maps.Values(s.PatternProperties)))
	for _, sub := range append(below, rest, others, s.Ref, s.Not, s.If, s.Then, s.Else, s.Contains) {
		replaceItems(sub, seen)
	}
}
