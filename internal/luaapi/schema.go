package luaapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"math/big"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/musterhq/muster/internal/lua"
)

// The limits of a schema. The validator's compiler keeps the whole path of each subschema, and takes quadratic time in their number.
const (
	maxSchema     = 32 << 10
	maxSubschemas = 1000
	maxSchemaPath = 1024
)

// toGo converts a value to decoded JSON. An empty table is an object, unless it is marked or in arrays.
func (r *Request) toGo(v lua.Value, arrays map[*lua.Table]bool, depth int) any {
	r.nest(depth)
	r.s.Alloc(32)
	switch v := v.(type) {
	case nil, bool:
		return v
	case float64:
		if !math.IsNaN(v) && !math.IsInf(v, 0) {
			return v
		}
	case string:
		r.write(len(v))
		return v
	case *lua.Table:
		if length, is := r.arrayLength(v); is && (length > 0 || arrays[v] || v.Meta() == r.api.arrayMeta) {
			list := []any{}
			for i := range length {
				list = append(list, r.toGo(v.Get(float64(i+1)), arrays, depth+1))
			}
			return list
		}
		r.s.Alloc(256)
		object := map[string]any{}
		for key, item := range r.s.All(v) {
			name := r.s.ToString(key)
			r.write(len(name))
			object[name] = r.toGo(item, arrays, depth+1)
		}
		return object
	}
	if v != r.api.null {
		r.s.Raise("%s is not a value of JSON", r.s.ToString(v))
	}
	return nil
}

// schemaText returns a schema as JSON.
func (r *Request) schemaText(schema lua.Value) string {
	decoded := r.toGo(schema, nil, 0)
	repairSchema(decoded)
	if r.countSubschemas(decoded, 0) > maxSubschemas {
		r.abort("the schema has more than %d objects and booleans", maxSubschemas)
	}
	text, err := json.Marshal(decoded)
	r.check(err)
	if len(text) > maxSchema {
		r.abort("the schema is larger than %d KiB as JSON", maxSchema>>10)
	}
	return string(text)
}

// countSubschemas counts the values that a $ref could make a schema. path is the length of the way to the value.
func (r *Request) countSubschemas(v any, path int) (count int) {
	if path > maxSchemaPath {
		r.abort("the schema has a path of more than %d bytes", maxSchemaPath)
	}
	switch v := v.(type) {
	case bool:
		count = 1
	case []any:
		for _, item := range v {
			count += r.countSubschemas(item, path+4)
		}
	case map[string]any:
		id, _ := v["$id"].(string)
		count = 1
		for name, field := range v {
			count += r.countSubschemas(field, path+1+len(name)+len(id))
		}
	}
	return count
}

// repairSchema makes draft 7 of what APISIX's validator accepts, where an empty list looks like an empty object.
func repairSchema(v any) {
	list, _ := v.([]any)
	for _, item := range list {
		repairSchema(item)
	}
	schema, _ := v.(map[string]any)
	for keyword, v := range schema {
		object, isObject := v.(map[string]any)
		_, isList := v.([]any)
		switch keyword {
		case "properties", "patternProperties", "definitions", "dependencies":
			for name, sub := range object {
				// A keyword such as required that has slipped into properties is an empty schema to APISIX.
				if _, isList := sub.([]any); isList && keyword == "properties" {
					delete(object, name)
				}
				repairSchema(sub)
			}
		case "default":
			if isObject && len(object) == 0 && schema["type"] == "array" {
				schema[keyword] = []any{}
			}
		case "required", "$schema", "examples":
			if !isList && (keyword != "required" || (len(object) == 0 && v != true)) {
				delete(schema, keyword)
			}
		case "enum", "const":
		default:
			repairSchema(v)
		}
	}
}

// cachedSchema keeps the steps that compiling took, since the result of loading must not depend on the cache.
type cachedSchema struct {
	*jsonschema.Schema
	steps int
}

func (r *Request) compileSchema(text string) (*jsonschema.Schema, error) {
	cached, found := r.api.schemas.Get(text)
	if found {
		if r.host == nil {
			r.s.Step(cached.steps)
		}
		return cached.Schema, nil
	}
	// The compiled schema keeps the regexp engine for the format "regex", whose cost schemaWalk charges.
	compiling, size := r, 0
	charge := func(steps int) {
		cached.steps += steps
		compiling.s.Step(steps)
	}
	charge(2000 + len(text))
	if r.host != nil {
		r.s.Step(50 * len(text)) // the true cost, which the budget for loading could not pay even once
	}
	var decoded any
	r.check(json.Unmarshal([]byte(text), &decoded))
	subschemas := r.countSubschemas(decoded, 0)
	charge(subschemas * subschemas / 16)
	const name = "muster:///schema"
	c := jsonschema.NewCompiler()
	c.DefaultDraft(jsonschema.Draft7)
	c.UseLoader(jsonschema.SchemeURLLoader{})
	c.UseRegexpEngine(func(pattern string) (jsonschema.Regexp, error) {
		key := regexKey{pattern: pattern}
		if compiling == nil {
			return compileRegex(key)
		}
		charge(key.parseCost())
		re, err := compileRegex(key)
		if err == nil {
			charge(re.size)
			if size += re.size; size > 4*maxRegexSize {
				compiling.abort("the patterns of the schema are too large")
			}
		}
		return re, err
	})
	err := c.AddResource(name, decoded)
	if err == nil {
		cached.Schema, err = c.Compile(name)
	}
	compiling = nil
	if err == nil {
		r.api.schemas.Add(text, cached)
	} else if invalid, ok := errors.AsType[*jsonschema.SchemaValidationError](err); ok {
		err = invalid.Err
	}
	return cached.Schema, err
}

func checkSchema(r *Request, args values) values {
	schema, err := r.compileSchema(r.schemaText(r.s.CheckTable(args, 0)))
	if err != nil {
		r.abort("invalid schema: %s", firstFault(err))
	}
	w := schemaWalk{r, map[*lua.Table]bool{}}
	w.visit(schema, lua.Arg(args, 1), true, 0)
	if err := schema.Validate(r.toGo(lua.Arg(args, 1), w.arrays, 0)); err != nil {
		return values{false, firstFault(err)}
	}
	return values{true}
}

// firstFault returns one fault in one line, and always the same.
func firstFault(err error) string {
	fault, ok := errors.AsType[*jsonschema.ValidationError](err)
	if !ok {
		return err.Error()
	}
	for len(fault.Causes) > 0 {
		fault = slices.MinFunc(fault.Causes, func(a, b *jsonschema.ValidationError) int {
			return cmp.Or(slices.Compare(a.InstanceLocation, b.InstanceLocation), strings.Compare(a.SchemaURL, b.SchemaURL))
		})
	}
	if extra, is := fault.ErrorKind.(*kind.AdditionalProperties); is {
		slices.Sort(extra.Properties)
	}
	return strings.TrimPrefix(fault.Error(), "at '': ")
}

// schemaWalk visits each pair of subschema and value that the validator can, before it does. It charges
// for the validator, which cannot be interrupted, and fills in defaults.
type schemaWalk struct {
	r *Request
	// arrays has the tables that a schema wants to be arrays.
	arrays map[*lua.Table]bool
}

func (w schemaWalk) visit(s *jsonschema.Schema, v lua.Value, fill bool, depth int) {
	if s == nil {
		return
	}
	r := w.r
	r.nest(depth)
	r.s.Step(8 + depth + len(s.Required) + len(s.Properties))
	r.s.Alloc(128 + 16*depth)
	if s.DraftVersion > 7 {
		r.unsupported("JSON Schema after draft 7")
	}
	w.chargeComparisons(s, v)
	for _, sub := range slices.Concat(s.AnyOf, s.OneOf, []*jsonschema.Schema{s.Not, s.If}) {
		w.visit(sub, v, false, depth+1)
	}
	t, isTable := v.(*lua.Table)
	if isTable {
		w.visitTable(s, t, fill, depth+1)
	}
	for _, sub := range append(slices.Clip(s.AllOf), s.Ref) {
		w.visit(sub, v, fill, depth+1)
	}
	if s.If != nil {
		w.visit(s.If, v, false, depth+1) // again, with the defaults
		holds := fill && isTable && s.If.Validate(r.toGo(v, w.arrays, 0)) == nil
		w.visit(s.Then, v, fill && holds, depth+1)
		w.visit(s.Else, v, fill && !holds, depth+1)
	}
}

// chargeComparisons charges for the keywords whose cost grows with the value.
func (w schemaWalk) chargeComparisons(s *jsonschema.Schema, v lua.Value) {
	r, before := w.r, w.r.s.Steps
	if s.Enum != nil || s.Const != nil || s.UniqueItems {
		r.toGo(v, nil, 0)
		times := 20 // the validator compares up to 20 items in pairs, and hashes more
		if s.Enum != nil {
			times = len(s.Enum.Values)
		}
		r.s.Step(max(before-r.s.Steps, 2) * times)
	}
	switch v := v.(type) {
	case float64:
		// The validator computes with fractions, whose size grows with the exponent.
		_, exponent := math.Frexp(v)
		r.s.Step(32 + 2*max(exponent, -exponent))
		for _, bound := range []*big.Rat{s.Minimum, s.Maximum, s.ExclusiveMinimum, s.ExclusiveMaximum, s.MultipleOf} {
			if bound != nil {
				r.s.Step(bound.Num().BitLen() + bound.Denom().BitLen())
			}
		}
	case string:
		r.read(len(v))
		if s.Format != nil {
			r.s.Step(4 * len(v))
		}
		if s.Format != nil && s.Format.Name == "regex" {
			r.s.Step(regexKey{pattern: v}.parseCost() + 10*maxRegexSize)
		}
		r.s.Step(len(v) * patternCost(s.Pattern))
	}
}

func (w schemaWalk) visitTable(s *jsonschema.Schema, t *lua.Table, fill bool, depth int) {
	r := w.r
	if s.Types != nil && slices.Contains(s.Types.ToStrings(), "array") {
		w.arrays[t] = true
	}
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		property := s.Properties[name]
		if property.Default == nil && property.Ref != nil {
			property = property.Ref
		}
		if fill && property.Default != nil && t.Get(name) == nil && t.Len() == 0 {
			r.s.Set(t, name, r.fromGo(*property.Default, 0))
		}
	}
	additional, _ := s.AdditionalProperties.(*jsonschema.Schema)
	items, _ := s.Items.(*jsonschema.Schema)
	tuple, _ := s.Items.([]*jsonschema.Schema)
	rest, _ := s.AdditionalItems.(*jsonschema.Schema)
	for key, v := range r.s.All(t) {
		name := r.s.ToString(key)
		r.read(len(name))
		w.visit(s.PropertyNames, name, false, depth)
		w.visit(cmp.Or(s.Properties[name], additional), v, fill, depth)
		for pattern, sub := range s.PatternProperties {
			r.s.Step(1 + len(name)*patternCost(pattern))
			if pattern.MatchString(name) {
				w.visit(sub, v, false, depth)
			}
		}
		if index, is := key.(float64); is {
			w.visit(s.Contains, v, false, depth)
			if index >= 1 && index <= float64(len(tuple)) {
				w.visit(tuple[int(index)-1], v, fill, depth)
			} else {
				w.visit(cmp.Or(items, rest), v, fill, depth)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Dependencies)) {
		names, _ := s.Dependencies[name].([]string)
		r.s.Step(4 + len(names))
		if sub, is := s.Dependencies[name].(*jsonschema.Schema); is && t.Get(name) != nil {
			w.visit(sub, t, fill, depth)
		}
	}
}

// patternCost is the steps for each byte. Only the patterns of the built-in metaschemas are of another type.
func patternCost(pattern jsonschema.Regexp) int {
	if re, is := pattern.(*regex); is {
		return re.byteCost
	}
	return 0
}
