package plugin

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"sync"
)

// decode reads a configuration that was found good, with the schema's defaults. The result is that of encoding/json.
// Plain fields are set directly, because the round trip through JSON costs more than all checks of a plugin.
func (c Config) decode(into any) {
	target := reflect.ValueOf(into).Elem()
	if _, custom := into.(json.Unmarshaler); custom || target.Kind() != reflect.Struct || c.schema.Values != nil || c.schema.Type == "" {
		throughJSON(c.withDefaults(), into)
		return
	}
	fields, rest := fieldsOf(target.Type()), map[string]any{}
	for name, property := range c.schema.Properties {
		index, wanted := fields[strings.ToLower(name)]
		if !wanted {
			continue
		}
		value := property.Default
		if given, found := c.GetFields()[name]; found && !property.Unused && property.Ignored == "" {
			value = given.AsInterface()
			property.prune(value)
		} else if value == nil {
			continue
		}
		if index == nil || !setPlain(target.FieldByIndex(index), value) {
			rest[name] = value
		}
	}
	if len(rest) > 0 {
		throughJSON(rest, into)
	}
}

func throughJSON(fields map[string]any, into any) {
	text, _ := json.Marshal(fields) // nil on an error, which decodes to nothing
	_ = json.Unmarshal(text, into)  // its schema made sure of the types
}

// setPlain sets a field to a string, a boolean, a number or a list of strings. It reports false if the value is
// something else or does not fit.
func setPlain(field reflect.Value, value any) bool {
	switch value := value.(type) {
	case string:
		if field.Kind() == reflect.String {
			field.SetString(value)
			return true
		}
	case bool:
		if field.Kind() == reflect.Bool {
			field.SetBool(value)
			return true
		}
	case float64:
		whole := value == math.Trunc(value) && value < 1<<53 && !math.Signbit(value)
		switch {
		case field.Kind() == reflect.Float64:
			field.SetFloat(value)
		case whole && field.CanInt() && !field.OverflowInt(int64(value)):
			field.SetInt(int64(value))
		case whole && field.CanUint() && !field.OverflowUint(uint64(value)):
			field.SetUint(uint64(value))
		default:
			return false
		}
		return true
	case []any:
		list, ok := field.Addr().Interface().(*[]string)
		if !ok {
			return false
		}
		texts := make([]string, len(value))
		for i, item := range value {
			if texts[i], ok = item.(string); !ok {
				return false
			}
		}
		*list = texts
		return true
	}
	return false
}

// structFields has the result of fieldsOf for each type.
var structFields sync.Map

// fieldsOf returns the index of each field of a struct by its JSON name in lower case. The index is nil where
// encoding/json may have a rule of its own: for embedded and ambiguous fields, tag options, and types with methods.
func fieldsOf(t reflect.Type) map[string][]int {
	if fields, found := structFields.Load(t); found {
		return fields.(map[string][]int)
	}
	fields := map[string][]int{}
	var add func(t reflect.Type, embedded bool)
	add = func(t reflect.Type, embedded bool) {
		for f := range t.Fields() {
			name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			inner := f.Type
			if inner.Kind() == reflect.Pointer {
				inner = inner.Elem()
			}
			if name == "" && f.Anonymous && inner.Kind() == reflect.Struct {
				add(inner, true)
				continue
			}
			if name == "" {
				name = f.Name
			}
			name = strings.ToLower(name)
			if _, taken := fields[name]; taken || embedded || !f.IsExported() || strings.Contains(options, "string") || reflect.PointerTo(f.Type).NumMethod() > 0 {
				f.Index = nil
			}
			fields[name] = f.Index
		}
	}
	add(t, false)
	structFields.Store(t, fields)
	return fields
}
