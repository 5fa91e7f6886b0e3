package resource

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/protowalk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Validator judges resources in canonical form. The zero Validator knows no
// plugins (it checks none) and no time (it takes every certificate for current).
// It may be used concurrently.
type Validator struct {
	// Plugins checks plugin configurations. Nil checks none.
	Plugins PluginSet
	// Now is the time at which certificates must be valid. Zero checks none, so
	// that a replayed log is judged the same at any time.
	Now time.Time
	// Masked lets `***` stand for a secret that is stored elsewhere: what such a text
	// would have to be is not checked.
	Masked bool
	// Stored leaves out the rules that objects of earlier releases need not meet, and with which they can be served.
	Stored bool
}

// Validate judges one resource with the zero Validator.
func Validate(r *musterv1.Resource) Problems { return Validator{}.Resource(r) }

// Resource returns everything that is wrong with the resource by itself. Paths
// are relative to it.
func (v Validator) Resource(r *musterv1.Resource) Problems {
	problems := v.judge(r)
	if v.Masked {
		return WithoutMasked(r, problems)
	}
	return problems
}

// WithoutMasked drops the problems with texts of the resource that hold the mask: what
// is stored for it may be right.
func WithoutMasked(r *musterv1.Resource, problems Problems) Problems {
	if len(problems) == 0 {
		return nil
	}
	masked := maskedPaths(r)
	for i, path := range masked {
		masked[i] = shownPath(path)
	}
	return slices.DeleteFunc(problems, func(p Problem) bool { return slices.Contains(masked, p.Path) })
}

func (v Validator) judge(r *musterv1.Resource) Problems {
	c := &checker{validator: v, object: KeyOf(r)}
	m := body(r)
	if m == nil {
		c.add("", CodeRequired, "the resource has no kind", "set one of the fields of Resource")
		return c.problems
	}
	if size := proto.Size(r); size > maxObjectSize {
		c.add("", CodeTooLarge, fmt.Sprintf("the object has %d bytes; at most %d are allowed", size, maxObjectSize), "split it")
		return c.problems
	}
	if !c.wellFormed("", m, 0) {
		return c.problems
	}
	switch kind := r.GetKind().(type) {
	case *musterv1.Resource_Service:
		c.service(kind.Service)
	case *musterv1.Resource_Route:
		c.route(kind.Route)
	case *musterv1.Resource_StreamRoute:
		c.streamRoute(kind.StreamRoute)
	case *musterv1.Resource_Consumer:
		c.consumer(kind.Consumer)
	case *musterv1.Resource_Credential:
		c.credential(kind.Credential)
	case *musterv1.Resource_Ssl:
		c.ssl(kind.Ssl)
	case *musterv1.Resource_GlobalRule:
		c.globalRule(kind.GlobalRule)
	case *musterv1.Resource_PluginMetadata:
		c.metadata(kind.PluginMetadata)
	case *musterv1.Resource_XdsResource:
		c.xdsResource(kind.XdsResource)
	case *musterv1.Resource_Settings:
		c.settings(kind.Settings)
	case *musterv1.Resource_Upstream:
		c.id("id", kind.Upstream.GetId())
		c.labels(kind.Upstream.GetLabels())
		c.upstream("", kind.Upstream, isStreamScheme(kind.Upstream.GetScheme()))
	case *musterv1.Resource_Listener:
		c.listener(kind.Listener)
	case *musterv1.Resource_ConsumerGroup:
		c.id("id", kind.ConsumerGroup.GetId())
		c.name("name", kind.ConsumerGroup.GetName())
		c.text("desc", kind.ConsumerGroup.GetDesc())
		c.labels(kind.ConsumerGroup.GetLabels())
		c.plugins(kind.ConsumerGroup.GetPlugins(), WhereConsumerGroup)
	case *musterv1.Resource_PluginConfig:
		c.id("id", kind.PluginConfig.GetId())
		c.name("name", kind.PluginConfig.GetName())
		c.text("desc", kind.PluginConfig.GetDesc())
		c.labels(kind.PluginConfig.GetLabels())
		c.plugins(kind.PluginConfig.GetPlugins(), WhereRoute)
	case *musterv1.Resource_CustomPlugin:
		c.customPlugin(kind.CustomPlugin)
	}
	for _, s := range Sources(r) {
		c.source(s)
	}
	return c.problems
}

// checker gathers the problems of one object.
type checker struct {
	validator Validator
	object    Key
	problems  Problems
}

func (c *checker) add(path, code, message, hint string) {
	c.problems = append(c.problems, Problem{Object: c.object, Path: shownPath(path), Code: code, Message: message, Hint: hint})
}

// warn notes a setting that is valid, but may not have the intended effect.
func (c *checker) warn(path, message, hint string) {
	c.problems = append(c.problems, Problem{Object: c.object, Path: shownPath(path), Code: CodeUnsupported, Message: message, Hint: hint, Warning: true})
}

// wellFormed checks what every message must hold, wherever it came from: no
// fields that this program does not know, numbers that JSON can write, a bounded
// depth. It stops at the first problem, which makes the rest moot.
func (c *checker) wellFormed(path string, m protoreflect.Message, depth int) bool {
	switch {
	case depth > maxDepth:
		c.add("", CodeTooLarge, fmt.Sprintf("lists and objects are nested more than %d levels deep", maxDepth), "")
		return false
	case len(m.GetUnknown()) > 0:
		c.add(path, CodeUnknown, "the message contains fields that this server does not know", "the client is newer than the server: upgrade the server")
		return false
	}
	if value, ok := m.Interface().(*structpb.Value); ok {
		number, isNumber := value.GetKind().(*structpb.Value_NumberValue)
		if isNumber && (math.IsNaN(number.NumberValue) || math.IsInf(number.NumberValue, 0)) {
			c.add(path, CodeInvalid, "infinity and NaN are not allowed", "")
			return false
		}
	}
	ok := true
	protowalk.Nested(m, func(fd protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		at := path
		if fd.ParentFile().Package() == "muster.v1" {
			at = joinPath(path, nameSegment(string(fd.Name())))
		}
		switch {
		case fd.IsMap() && fd.MapValue().Message() != nil:
			value.Map().Range(func(key protoreflect.MapKey, entry protoreflect.Value) bool {
				ok = c.wellFormed(joinPath(at, nameSegment(key.String())), entry.Message(), depth+1)
				return ok
			})
		case fd.IsList() && fd.Message() != nil:
			for i := range value.List().Len() {
				if ok = c.wellFormed(joinPath(at, indexSegment(i)), value.List().Get(i).Message(), depth+1); !ok {
					break
				}
			}
		case !fd.IsMap() && !fd.IsList() && fd.Message() != nil:
			ok = c.wellFormed(at, value.Message(), depth+1)
		case fd.Kind() == protoreflect.DoubleKind && !fd.IsList():
			if number := value.Float(); math.IsNaN(number) || math.IsInf(number, 0) {
				c.add(at, CodeInvalid, "infinity and NaN are not allowed", "")
				ok = false
			}
		}
		return ok
	})
	return ok
}

const (
	// maxName bounds names and descriptions, in bytes, as adc does.
	maxName = 64 << 10
	// maxPath bounds URIs and path prefixes, in bytes.
	maxPath = 4 << 10
)

var (
	idPattern       = regexp.MustCompile(`^[a-zA-Z0-9_.-]{1,256}$`)
	usernamePattern = regexp.MustCompile(`^[a-zA-Z0-9_-]{1,256}$`)
	tokenPattern    = regexp.MustCompile("^[!#$%&'*+.^_`|~0-9A-Za-z-]+$")
)

// id checks the id of an object, or of one that is referred to.
func (c *checker) id(path, id string) {
	switch {
	case id == "":
		c.add(path, CodeRequired, "the object has no id", "")
	case id == "." || id == ".." || !idPattern.MatchString(id):
		c.add(path, CodeInvalid, fmt.Sprintf("%s is not a valid id", quote(id)), "an id is 1 to 256 letters, digits, `-`, `_` and `.`")
	}
}

// text checks a name or description.
func (c *checker) text(path, value string) {
	if len(value) > maxName {
		c.add(path, CodeTooLarge, fmt.Sprintf("the string has %d bytes; at most %d are allowed", len(value), maxName), "")
	}
	if strings.ContainsFunc(value, IsUnprintable) {
		c.add(path, CodeInvalid, "the string contains a control character", "remove it: terminals that display the string would interpret it")
	}
}

// name checks a text of one line that stands for the object.
func (c *checker) name(path, value string) {
	c.text(path, value)
	if strings.ContainsFunc(value, IsBidiControl) {
		c.add(path, CodeInvalid, "the name contains a bidirectional control character", "remove it: it can make the name look like a different one")
	}
}

// IsBidiControl reports whether a character changes the direction in which the text
// beside it is shown, so that it reads as another.
func IsBidiControl(r rune) bool { return unicode.Is(unicode.Bidi_Control, r) }

// IsUnprintable tells the control characters that a text of several lines must
// not hold: a terminal that shows it would obey them.
func IsUnprintable(r rune) bool {
	return unicode.IsControl(r) && r != '\n' && r != '\r' && r != '\t'
}

func (c *checker) labels(labels map[string]string) {
	for _, key := range sortedKeys(labels) {
		path := FieldPath("labels", key)
		if key == "" || len(key) > 256 || strings.ContainsFunc(key, func(r rune) bool { return unicode.IsControl(r) || IsBidiControl(r) }) {
			c.add(path, CodeInvalid, "a label key must be 1 to 256 bytes, without control characters", "")
		}
		c.name(path, labels[key])
	}
}

// oneOf checks a value of a closed set; empty is the default.
func (c *checker) oneOf(path, value string, allowed ...string) {
	if value == "" || slices.Contains(allowed, value) {
		return
	}
	hint := suggestion(value, allowed)
	c.add(path, CodeInvalid, fmt.Sprintf("%s is not one of %s", quote(value), strings.Join(allowed, ", ")), hint)
}

// within checks that a number is in a range, inclusively.
func (c *checker) within(path string, value, low, high float64) {
	if value < low || value > high {
		c.add(path, CodeInvalid, fmt.Sprintf("%s is not in the range %s to %s", formatNumber(value), formatNumber(low), formatNumber(high)), "")
	}
}

// status checks an enabled-or-not number.
func (c *checker) status(path string, status *int32) {
	if status != nil && *status != 0 && *status != 1 {
		c.add(path, CodeInvalid, fmt.Sprintf("%d is not a status", *status), "1 is enabled, 0 disabled")
	}
}

// plugins checks an object's plugins by the plugin set.
func (c *checker) plugins(plugins map[string]*structpb.Struct, where Where) {
	for _, name := range sortedKeys(plugins) {
		c.plugin(FieldPath("plugins", name), name, where, plugins[name], plugins)
	}
}

// plugin checks one plugin. all has the plugins of its object, or is nil.
func (c *checker) plugin(path, name string, where Where, config *structpb.Struct, all map[string]*structpb.Struct) {
	if c.validator.Plugins == nil {
		return
	}
	if !isName(name) {
		c.add(path, CodeUnknown, "invalid plugin name", "")
		return
	}
	problems := c.validator.Plugins.Check(name, where, config)
	resolved := c.object.Kind != musterv1.Kind_KIND_STREAM_ROUTE && c.object.Kind != musterv1.Kind_KIND_PLUGIN_METADATA
	if len(problems) == 0 && resolved {
		return
	}
	secret, hints := secretPaths(name, config), map[string]string{}
	if !resolved {
		for _, at := range slices.Sorted(slices.Values(secret)) {
			problems = append(problems, Problem{
				Path: at, Code: CodeUnsupported, Warning: true,
				Message: "is used literally: stream routes and plugin metadata cannot refer to secrets", Hint: "write the value, or ${NAME} with the flag --env",
			})
		}
		secret = nil
	}
	eachString("", structpb.NewStructValue(config), func(path string, text *string) { hints[path] = unreplaced(*text) })
	for _, p := range problems {
		if slices.ContainsFunc(secret, func(field string) bool { return dependsOn(p, field) }) {
			continue
		}
		if set, is := c.validator.Plugins.(PluginHints); is && all != nil {
			p.Hint = cmp.Or(set.HintBeside(p, name, where, all), p.Hint)
		}
		if hint := hints[p.Path]; hint != "" && !p.Warning {
			p.Hint = hint
		}
		p.Object, p.Path = c.object, shownPath(joinPath(path, p.Path))
		c.problems = append(c.problems, p)
	}
}

// dependsOn reports whether the value of a plugin's field may have caused a problem: it is about the field, about the content of
// a list or object that holds it, or about the replacement for a regular expression there.
func dependsOn(p Problem, field string) bool {
	rest, inside := strings.CutPrefix(field, p.Path)
	return inside && (rest == "" || p.Path != "" && p.Code == CodeInvalid && strings.ContainsAny(rest[:1], ".[")) ||
		strings.HasPrefix(field, "regex_uri[") && strings.HasPrefix(p.Path, "regex_uri[")
}

// unsupported reports a field of API7's that is set and cannot be honoured.
func (c *checker) unsupported(path string, isSet bool, reason, hint string) {
	if isSet {
		c.add(path, CodeUnsupported, reason, hint)
	}
}

// quote shows a value in a message: short, on one line, in quotes. A value that
// looks as if it holds more than belongs there may hold secrets too.
func quote(value string) string {
	const most = 64
	if swallows(value) || secretText(value) {
		return `"` + mask + `"`
	}
	if len(value) > most {
		value = strings.ToValidUTF8(value[:most], "") + "..."
	}
	return fmt.Sprintf("%q", value)
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}
