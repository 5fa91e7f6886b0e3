package plugin

import (
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

// Schema is the part of JSON Schema that plugins need, with words of our
// own: `x-unsupported` refuses a field that API7 knows, with the reason, `x-only`
// refuses all of its values but some, with the reason `x-reason`, `x-secret` marks a
// field that may hold a secret, `x-ignored` one that API7 accepts without knowing
// it, with what to write instead, `x-unused` one without effect here, and `x-ca` one with CA certificates.
type Schema struct {
	Type             string             `json:"type"`
	Description      string             `json:"description"`
	Properties       map[string]*Schema `json:"properties"`
	Required         []string           `json:"required"`
	OneOf            []*Schema          `json:"oneOf"`
	Values           *Schema            `json:"additionalProperties"`
	Items            *Schema            `json:"items"`
	Enum             []any              `json:"enum"`
	Default          any                `json:"default"`
	Minimum          *float64           `json:"minimum"`
	ExclusiveMinimum *float64           `json:"exclusiveMinimum"`
	Maximum          *float64           `json:"maximum"`
	MinLength        *int               `json:"minLength"`
	MaxLength        *int               `json:"maxLength"`
	MinItems         *int               `json:"minItems"`
	MaxItems         *int               `json:"maxItems"`
	Pattern          string             `json:"pattern"`
	Unsupported      string             `json:"x-unsupported"`
	Only             []any              `json:"x-only"`
	Reason           string             `json:"x-reason"`
	Secret           bool               `json:"x-secret"`
	Ignored          string             `json:"x-ignored"`
	Unused           bool               `json:"x-unused"`
	CA               bool               `json:"x-ca"`

	pattern *regexp.Regexp
	// public are the fields below it that never hold a secret, by path.
	public map[string]bool
}

// Schemas are what a plugin's configuration may hold, by place.
type Schemas map[resource.Where]*Schema

// onRequests are the schemas of a plugin that acts on requests.
func onRequests(text string) Schemas {
	return Schemas{}.on(text, resource.WhereService, resource.WhereRoute, resource.WhereGlobalRule)
}

// on sets the schema of some places.
func (s Schemas) on(text string, places ...resource.Where) Schemas {
	schema := mustSchema(text)
	for _, where := range places {
		s[where] = schema
	}
	return s
}

// mustSchema reads a schema that this package holds; a bad one is a bug that
// every test of the package meets.
func mustSchema(text string) *Schema {
	s := &Schema{}
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(s); err != nil {
		panic("plugin: schema: " + err.Error()) // vet:allow the schemas are constants of this package
	}
	s.prepare()
	s.public = map[string]bool{}
	s.addPublic("", s.public)
	return s
}

// addPublic adds the fields with scalars, or lists of them, that are not secret. What
// cannot be honoured may hold anything, and so may what is named by the user.
func (s *Schema) addPublic(path string, public map[string]bool) {
	for name, field := range s.Properties {
		at := path + name
		for field.Items != nil {
			field = field.Items
		}
		switch {
		case field.Secret || field.Ignored != "" || field.Unused || field.Unsupported != "":
		case field.Type == "object":
			field.addPublic(at+".", public)
		default:
			public[at] = true
		}
	}
}

func (s *Schema) prepare() {
	if s == nil {
		return
	}
	if s.Pattern != "" {
		s.pattern = regexp.MustCompile(s.Pattern)
	}
	s.Values.prepare()
	s.Items.prepare()
	for _, p := range s.Properties {
		p.prepare()
	}
	for _, p := range s.OneOf {
		p.prepare()
	}
}

// check returns the problems of a value. path is where it stands, "" for the whole.
func (s *Schema) check(path string, v *structpb.Value) resource.Problems {
	problem := func(code, message, hint string) resource.Problems {
		return resource.Problems{{Path: path, Code: code, Message: message, Hint: hint}}
	}
	if s.Unsupported != "" {
		return problem(resource.CodeUnsupported, "is not supported: "+s.Unsupported, "remove it")
	}
	if s.Ignored != "" || s.Unused {
		return nil
	}
	if !s.typed(v) {
		return problem(resource.CodeType, "must be "+article(s.Type), "")
	}
	if len(s.Only) > 0 && !contains(s.Only, v) {
		return problem(resource.CodeUnsupported, "is not supported: "+s.Reason, "use "+list(s.Only))
	}
	if len(s.Enum) > 0 && !contains(s.Enum, v) {
		return problem(resource.CodeInvalid, "must be one of "+list(s.Enum), "")
	}
	switch k := v.GetKind().(type) {
	case *structpb.Value_NumberValue:
		return s.checkNumber(k.NumberValue, problem)
	case *structpb.Value_StringValue:
		if s.CA {
			return resource.CheckAuthorities(path, k.StringValue)
		}
		return s.checkString(k.StringValue, problem)
	case *structpb.Value_ListValue:
		return s.checkList(path, k.ListValue.GetValues(), problem)
	case *structpb.Value_StructValue:
		return s.checkObject(path, k.StructValue.GetFields(), problem)
	}
	return nil
}

type problemFunc func(code, message, hint string) resource.Problems

func (s *Schema) checkNumber(n float64, problem problemFunc) resource.Problems {
	switch {
	case s.Minimum != nil && n < *s.Minimum:
		return problem(resource.CodeInvalid, "must be at least "+number(*s.Minimum), "")
	case s.ExclusiveMinimum != nil && n <= *s.ExclusiveMinimum:
		return problem(resource.CodeInvalid, "must be greater than "+number(*s.ExclusiveMinimum), "")
	case s.Maximum != nil && n > *s.Maximum:
		return problem(resource.CodeInvalid, "must be at most "+number(*s.Maximum), "")
	}
	return nil
}

func (s *Schema) checkString(text string, problem problemFunc) resource.Problems {
	n := utf8.RuneCountInString(text)
	switch {
	case s.MinLength != nil && n < *s.MinLength:
		return problem(resource.CodeInvalid, fmt.Sprintf("must have at least %d characters", *s.MinLength), "")
	case s.MaxLength != nil && n > *s.MaxLength:
		return problem(resource.CodeInvalid, fmt.Sprintf("must have at most %d characters", *s.MaxLength), "")
	case s.pattern != nil && !s.pattern.MatchString(text):
		return problem(resource.CodeInvalid, "must match "+s.Pattern, "")
	}
	return nil
}

func (s *Schema) checkList(path string, values []*structpb.Value, problem problemFunc) resource.Problems {
	var problems resource.Problems
	if s.MinItems != nil && len(values) < *s.MinItems {
		problems = append(problems, problem(resource.CodeInvalid, fmt.Sprintf("must have at least %d elements", *s.MinItems), "")...)
	}
	if s.MaxItems != nil && len(values) > *s.MaxItems {
		problems = append(problems, problem(resource.CodeInvalid, fmt.Sprintf("must have at most %d elements", *s.MaxItems), "")...)
	}
	if s.Items == nil {
		return problems
	}
	for i, v := range values {
		problems = append(problems, s.Items.check(path+"["+strconv.Itoa(i)+"]", v)...)
	}
	return problems
}

// known lists the fields that have an effect, or would have one in API7.
func (s *Schema) known() []string {
	return slices.DeleteFunc(sortedKeys(s.Properties), func(name string) bool { return s.Properties[name].Ignored != "" })
}

// below is the path of what stands under a key. One that is no name is quoted, so that
// whoever shows the path can tell whether it may be a secret.
func below(path, key string) string {
	segment := resource.FieldPath(key)
	if path == "" || strings.HasPrefix(segment, "[") {
		return path + segment
	}
	return path + "." + segment
}

// unused finds the fields of a value that have no effect. APISIX takes fields that it does not know, so files that work there
// have them. They get a warning, unless one looks like a typing error or strict is set.
func (s *Schema) unused(path string, v *structpb.Value, strict bool) resource.Problems {
	var problems resource.Problems
	for i, item := range v.GetListValue().GetValues() {
		if s.Items != nil {
			problems = append(problems, s.Items.unused(path+"["+strconv.Itoa(i)+"]", item, strict)...)
		}
	}
	fields := v.GetStructValue().GetFields()
	for _, name := range sortedKeys(fields) {
		message, hint, refused := "has no effect", "", false
		switch field := s.Properties[name]; {
		case field != nil && field.Ignored == "":
			problems = append(problems, field.unused(below(path, name), fields[name], strict)...)
			continue
		case field != nil:
			hint = field.Ignored
		case s.Values != nil || s.Type == "": // anything
			continue
		default:
			hint = "known fields are " + strings.Join(s.known(), ", ")
			if typo := resource.Nearest(name, s.known()); typo != "" {
				message, hint, refused = "unknown field", fmt.Sprintf("did you mean %q?", typo), true
			} else if strict {
				message, refused = "unknown field; the guard could admit more without it", true
			}
		}
		problems = append(problems, resource.Problem{Path: below(path, name), Code: resource.CodeUnknown, Message: message, Hint: hint, Warning: !refused})
	}
	return problems
}

func (s *Schema) checkObject(path string, fields map[string]*structpb.Value, problem problemFunc) resource.Problems {
	var problems resource.Problems
	for _, name := range sortedKeys(fields) {
		at := below(path, name)
		switch field := s.Properties[name]; {
		case field != nil:
			problems = append(problems, field.check(at, fields[name])...)
		case s.Values != nil:
			problems = append(problems, s.Values.check(at, fields[name])...)
		}
	}
	for _, name := range s.Required {
		if fields[name] == nil {
			at := name
			if path != "" {
				at = path + "." + name
			}
			problems = append(problems, resource.Problem{Path: at, Code: resource.CodeRequired, Message: "is required"})
		}
	}
	if len(s.OneOf) > 0 {
		var names []string
		given := 0
		for _, alternative := range s.OneOf {
			names = append(names, alternative.Required...)
			if !slices.ContainsFunc(alternative.Required, func(n string) bool { return fields[n] == nil }) {
				given++
			}
		}
		if given != 1 {
			problems = append(problems, problem(resource.CodeConflict, "needs exactly one of "+strings.Join(names, ", "), "")...)
		}
	}
	return problems
}

func (s *Schema) typed(v *structpb.Value) bool {
	switch k := v.GetKind().(type) {
	case *structpb.Value_StringValue:
		return s.Type == "string" || s.Type == ""
	case *structpb.Value_BoolValue:
		return s.Type == "boolean" || s.Type == ""
	case *structpb.Value_NumberValue:
		if math.IsNaN(k.NumberValue) || math.IsInf(k.NumberValue, 0) {
			return false
		}
		return s.Type == "number" || s.Type == "" || s.Type == "integer" && k.NumberValue == math.Trunc(k.NumberValue)
	case *structpb.Value_ListValue:
		return s.Type == "array" || s.Type == ""
	case *structpb.Value_StructValue:
		return s.Type == "object" || s.Type == ""
	}
	return false
}

func article(kind string) string {
	switch kind {
	case "":
		return "a finite number, a string, a list or an object"
	case "integer", "array", "object":
		return "an " + kind
	}
	return "a " + kind
}

func contains(values []any, v *structpb.Value) bool {
	return slices.ContainsFunc(values, func(a any) bool { return a == v.AsInterface() })
}

func list(values []any) string {
	words := make([]string, len(values))
	for i, v := range values {
		text, _ := json.Marshal(v)
		words[i] = string(text)
	}
	return strings.Join(words, ", ")
}

func number(n float64) string { return strconv.FormatFloat(n, 'f', -1, 64) }

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	return keys
}

// unused returns the schemas of fields that are accepted without effect, such as those that tune APISIX's Lua libraries.
func unused(names string) string {
	return `"` + strings.Join(strings.Fields(names), `": {"x-unused": true}, "`) + `": {"x-unused": true}`
}
