package plugin

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

// Config is a plugin's configuration at a place, without `_meta`.
type Config struct {
	*structpb.Struct
	schema *Schema
	where  resource.Where
	cache  *decoded // may be nil
}

// decoded caches what is derived from a Config, because many checks and the translation each read it.
// A Config that has one is for a single goroutine.
type decoded struct {
	limit *limitCountConfig
}

func (s *Plugins) config(plugin string, where resource.Where, config *structpb.Struct) Config {
	c := Config{Struct: config, schema: s.find(plugin).Schemas[where], where: where, cache: &decoded{}}
	if _, found := config.GetFields()["_meta"]; found {
		c.Struct = &structpb.Struct{Fields: maps.Clone(config.GetFields())}
		delete(c.Fields, "_meta")
	} else if config == nil {
		c.Struct = &structpb.Struct{}
	}
	return c
}

// withDefaults returns the fields that have an effect, with the schema's defaults.
func (c Config) withDefaults() map[string]any {
	fields := c.AsMap()
	c.schema.prune(fields)
	for name, field := range c.schema.Properties {
		if _, given := fields[name]; !given && field.Default != nil {
			fields[name] = field.Default
		}
	}
	return fields
}

func problemAt(path, code, message, hint string) resource.Problems {
	return resource.Problems{{Path: path, Code: code, Message: message, Hint: hint}}
}

// under places problems below a path of the configuration.
func under(path string, problems resource.Problems) resource.Problems {
	var out resource.Problems
	for _, p := range problems {
		at := path
		switch {
		case p.Path == "":
		case p.Path[0] == '[':
			at += p.Path
		default:
			at += "." + p.Path
		}
		out = append(out, resource.Problem{Path: at, Code: p.Code, Message: p.Message, Hint: p.Hint, Warning: p.Warning})
	}
	return out
}

// difference is the warning that a field does not behave as in APISIX.
func difference(path, message, hint string) resource.Problems {
	return resource.Problems{{Path: path, Code: resource.CodeUnsupported, Message: message, Hint: hint, Warning: true}}
}

// items are the objects of a list.
func items(config *structpb.Struct, field string) []*structpb.Struct {
	var out []*structpb.Struct
	for _, v := range config.GetFields()[field].GetListValue().GetValues() {
		out = append(out, v.GetStructValue())
	}
	return out
}

// words splits a list that has commas between its words, or a line for each.
func words(s string) []string {
	fields := strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == '\n' || r == '\r' })
	for i, f := range fields {
		fields[i] = strings.TrimSpace(f)
	}
	return slices.DeleteFunc(fields, func(f string) bool { return f == "" })
}
