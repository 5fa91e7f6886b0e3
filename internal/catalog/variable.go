package catalog

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// Places is a set of places in a configuration where variables can be used.
type Places uint

// The places. docs/reference/variables.md lists their fields.
const (
	InConditions Places = 1 << iota // evaluated before any plugin runs
	InHashKeys
	InLocalLimits
	InSharedLimits
	InCacheKeys
	InRequestHeaders // also redirects and other responses of plugins
	InResponseHeaders
	InLogFiles // also attributes of spans
	InLogStores
)

// Variable is a request variable of APISIX.
type Variable struct {
	// Name ends in an underscore for a family such as `http_`. Param is then the rest of the name
	// that was looked up.
	Name, Param string
	// Meaning is the text of the reference.
	Meaning string
	// Places is where the variable is usable.
	Places Places
	// Number is set if logs write the value as a number.
	Number bool
	// Difference says how the value differs from APISIX's in the places DiffersIn.
	Difference string
	DiffersIn  Places

	// header is the request header that holds the value on Envoy. format is Envoy's substitution
	// format, whose output is valid in a header; logged replaces it in logs. A * stands for Param,
	// as does NAME in CEL.
	header, format, logged string
	// value computes the variable in Go: for the agent, and for the same plugins in the gateway.
	value func(x *Exchange, param string) string
}

// Variables returns the rows of the table, sorted by name.
func Variables() []Variable { return slices.Clone(variables) }

// VariableNamed looks up a name such as `uri` or `http_x_tenant`. An unknown variable is usable
// nowhere and has no value.
func VariableNamed(name string) Variable {
	if plain, is := strings.CutPrefix(name, exactPrefix); is {
		return VariableNamed(plain).exact()
	}
	if strings.HasPrefix(name, "http_") {
		name = strings.ToLower(name)
	}
	at, found := slices.BinarySearchFunc(variables, name, func(v Variable, name string) int { return strings.Compare(v.Name, name) })
	if found && !variables[at].IsFamily() {
		return variables[at]
	}
	for _, v := range slices.Backward(variables[:at]) {
		if v.IsFamily() && strings.HasPrefix(name, v.Name) {
			v.Param = name[len(v.Name):]
			return v
		}
	}
	return Variable{}
}

// IsFamily reports whether the name of a header, query parameter or cookie follows Name.
func (v Variable) IsFamily() bool { return strings.HasSuffix(v.Name, "_") }

// String returns the name, with NAME in place of a missing parameter.
func (v Variable) String() string {
	if v.IsFamily() {
		return v.Name + cmp.Or(v.Param, "NAME")
	}
	return v.Name
}

// plainParam matches the parameters that need no escaping in a format.
var plainParam = regexp.MustCompile(`^[0-9A-Za-z_.-]*$`)

// maxCELParam keeps a regular expression with a parameter within the program size that CEL allows.
const maxCELParam = 40

// UsableIn reports whether the variable can be used in a place.
func (v Variable) UsableIn(place Places) bool {
	var format string
	switch {
	case v.Places&place == 0:
		return false
	case place == InRequestHeaders, place == InResponseHeaders:
		format = v.format
	case place == InLogFiles, place == InLocalLimits && v.header == "":
		format = cmp.Or(v.logged, v.format)
	default:
		return true
	}
	return plainParam.MatchString(v.Param) && (len(v.Param) <= maxCELParam || !strings.HasPrefix(format, "%CEL("))
}

// VariablesIn lists the variables of a place, for hints.
func VariablesIn(place Places) string {
	var names []string
	for _, v := range variables {
		if v.UsableIn(place) {
			names = append(names, v.String())
		}
	}
	return strings.Join(names, ", ")
}

// Header returns the request header that holds the value on Envoy, or "". For `http_NAME` it is the
// first of the header's [Spellings].
func (v Variable) Header() string { return strings.Replace(v.header, "*", Dashed(v.Param), 1) }

// Format returns Envoy's substitution format of the value for use in a header.
func (v Variable) Format() string { return v.fill(v.format) }

// LogFormat returns Envoy's substitution format of the value for use in a log. Its output may
// contain any byte.
func (v Variable) LogFormat() string { return v.fill(cmp.Or(v.logged, v.format)) }

func (v Variable) fill(format string) string {
	switch {
	case !v.IsFamily():
		return format
	case strings.HasPrefix(format, "%CEL("):
		return strings.Replace(format, "NAME", regexp.QuoteMeta(v.Param), 1)
	case !strings.HasSuffix(v.Name, "http_"):
		return strings.Replace(format, "*", v.Param, 1)
	}
	// An operator takes the first of at most two headers that is present.
	spellings := Spellings(v.Param)
	return strings.Replace(format, "*", strings.Join(spellings[:min(2, len(spellings))], "?"), 1)
}

// Value returns the variable's value in an exchange, "" if it has none.
func (v Variable) Value(x *Exchange) string {
	if v.value == nil {
		return ""
	}
	return v.value(x, v.Param)
}

// Key is Value for limits: a client gets no new counter by adding a line to a header, or a port to
// the host.
func (v Variable) Key(x *Exchange) string {
	switch v.Name {
	case "http_host":
		return x.hostname()
	case "http_":
		return append(headerLines(x.Header, v.Param), "")[0]
	}
	return v.Value(x)
}

// Reference matches $name, and all from a ${ to the next } or the end of the text.
var Reference = regexp.MustCompile(`\$(?:\w+|\{[^}]*\}?)`)

// ReferenceName returns the name in a match of [Reference]. Between braces a name can also have dashes and dots. Any other
// match is [Unreadable].
func ReferenceName(reference string) string {
	inner, braced := strings.CutPrefix(reference, "${")
	if !braced {
		return reference[1:]
	}
	if name, closed := strings.CutSuffix(inner, "}"); closed && name != "" && plainParam.MatchString(name) {
		return name
	}
	return reference
}

// Unreadable reports whether a result of [ReferenceName] is a whole reference that holds no name, such as ${a ?? b}.
// No variable is called so: every check of variables refuses it, and [Expand] never leaves it in a text.
func Unreadable(name string) bool { return strings.HasPrefix(name, "${") }

// References lists the names of the variables in a text such as `$host:${server_port}`.
func References(text string) []string {
	var names []string
	Expand(text, func(name string) string {
		names = append(names, name)
		return ""
	})
	return names
}

// Expand replaces each $name and ${name} in a text.
func Expand(text string, value func(name string) string) string {
	if !strings.Contains(text, "$") { // most have none, and replacing would copy them
		return text
	}
	return Reference.ReplaceAllStringFunc(text, func(found string) string { return value(ReferenceName(found)) })
}
