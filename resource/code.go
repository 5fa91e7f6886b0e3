package resource

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// MaxSource bounds a custom plugin's source and each inline function, in bytes.
	MaxSource = 64 << 10
	// MaxModules bounds a custom plugin together with the libraries that it requires.
	MaxModules = 32
	// maxEnv bounds the variables of a custom plugin, and maxEnvBytes their names and values together.
	maxEnv      = 64
	maxEnvBytes = 64 << 10

	sourceField = "muster.v1.CustomPlugin.source"
)

var (
	customNamePattern = regexp.MustCompile(`^[a-z0-9_.-]{1,64}$`)
	envNamePattern    = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,127}$`)
)

// StateNamespace is the field of an inline plugin that separates its ctx and ngx.shared from those of other code.
const StateNamespace = "state_namespace"

// IsInlineCode reports whether a plugin's configuration has Lua source in its list `functions`.
func IsInlineCode(plugin string) bool {
	return plugin == "serverless-pre-function" || plugin == "serverless-post-function"
}

// IsCustomName reports whether a plugin of this name can be a custom one: the name is valid, and the release that introduced custom
// plugins has no such built-in one. That must stay true if a later release adds one, because a stored custom plugin takes precedence.
func IsCustomName(plugin string) bool {
	return !catalog.PluginNamed(plugin).Present() && !IsInlineCode(plugin) && customNamePattern.MatchString(plugin)
}

// RequestPlugins returns the plugins of a route, service, plugin config or global rule. Only these objects can run code.
func RequestPlugins(r *musterv1.Resource) map[string]*structpb.Struct {
	switch kind := r.GetKind().(type) {
	case *musterv1.Resource_Route:
		return kind.Route.GetPlugins()
	case *musterv1.Resource_Service:
		return kind.Service.GetPlugins()
	case *musterv1.Resource_PluginConfig:
		return kind.PluginConfig.GetPlugins()
	case *musterv1.Resource_GlobalRule:
		return kind.GlobalRule.GetPlugins()
	}
	return nil
}

// WithPlugin returns a route that has only one plugin, for the functions that find or hide the secrets in objects.
func WithPlugin(name string, config *structpb.Struct) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Plugins: map[string]*structpb.Struct{name: config}}}}
}

// CodeReferences returns the custom plugins that an object names, sorted: each of its plugins with a custom name, or the
// libraries that a stored custom plugin requires. They need not exist: muster ignores some of APISIX's plugins, and code
// can do without a library.
func CodeReferences(r *musterv1.Resource) []Reference {
	var refs []Reference
	for _, name := range r.GetCustomPlugin().GetModule().GetRequires() {
		refs = append(refs, Reference{"source", CustomPluginKey(name)})
	}
	for name := range RequestPlugins(r) {
		if IsCustomName(name) {
			refs = append(refs, Reference{FieldPath("plugins", name), CustomPluginKey(name)})
		}
	}
	slices.SortFunc(refs, func(a, b Reference) int { return strings.Compare(a.To.ID, b.To.ID) })
	return refs
}

// Source is Lua source in an object.
type Source struct {
	// Path is the field, and Plugin the name of the custom or serverless plugin.
	Path, Plugin string
	Text         string
}

// Sources returns the source of a custom plugin, or the inline functions of another object.
func Sources(r *musterv1.Resource) []Source {
	if p := r.GetCustomPlugin(); p != nil {
		return []Source{{"source", p.GetId(), p.GetSource()}}
	}
	var sources []Source
	for _, name := range []string{"serverless-pre-function", "serverless-post-function"} {
		for i, function := range RequestPlugins(r)[name].GetFields()["functions"].GetListValue().GetValues() {
			sources = append(sources, Source{fmt.Sprintf("plugins.%s.functions[%d]", name, i), name, function.GetStringValue()})
		}
	}
	return sources
}

// customPlugin checks all but the meaning of the source, which is known only when it is loaded.
func (c *checker) customPlugin(p *musterv1.CustomPlugin) {
	switch name := p.GetId(); {
	case name == "":
		c.add("id", CodeRequired, "the custom plugin has no name", "")
	case name == "." || name == ".." || !customNamePattern.MatchString(name):
		c.add("id", CodeInvalid, fmt.Sprintf("%s is not a valid name", quote(name)), "a name is 1 to 64 lower-case letters, digits, `-`, `_` and `.`")
	case !IsCustomName(name):
		c.add("id", CodeConflict, fmt.Sprintf("%s is a built-in plugin", quote(name)), "choose another name")
	}
	c.text("desc", p.GetDesc())
	c.labels(p.GetLabels())
	if p.GetSource() == "" {
		c.add("source", CodeRequired, "the custom plugin has no source", "set `source`, or in a file `file`")
	}
	size := 0
	for _, name := range sortedKeys(p.GetEnv()) {
		size += len(name) + len(p.GetEnv()[name])
		if !envNamePattern.MatchString(name) {
			c.add("env", CodeInvalid, "a variable's name must be 1 to 128 letters, digits and `_`, and not begin with a digit", "")
		}
	}
	if len(p.GetEnv()) > maxEnv || size > maxEnvBytes {
		c.add("env", CodeTooLarge, fmt.Sprintf("has %d variables of %d bytes; at most %d variables and %d bytes are allowed", len(p.GetEnv()), size, maxEnv, maxEnvBytes), "")
	}
}

// source checks that Lua source can be shown to everybody who may read the group, and reads there as it runs.
func (c *checker) source(s Source) {
	atLine := func(offset int, message, hint string) {
		c.add(s.Path, CodeInvalid, AtLine(1+strings.Count(s.Text[:offset], "\n"), message), hint)
	}
	if len(s.Text) > MaxSource {
		c.add(s.Path, CodeTooLarge, fmt.Sprintf("the source has %d bytes; at most %d are allowed", len(s.Text), MaxSource), "move a part into a library")
	}
	if IsSecretRef(s.Text) {
		c.add(s.Path, CodeUnsupported, "code cannot be a reference to a secret", "write the code, and keep its secrets in a custom plugin's `env`")
	}
	if i := strings.Index(s.Text, privateKeyMark); i >= 0 {
		atLine(i, "code must not contain a private key, because it is not secret", "put the key into a custom plugin's `env`")
	}
	if i := strings.IndexFunc(s.Text, func(r rune) bool { return IsUnprintable(r) || IsBidiControl(r) }); i >= 0 {
		r, _ := utf8.DecodeRuneInString(s.Text[i:])
		atLine(i, fmt.Sprintf("the source contains the control character %U", r), `remove it, or in a string write an escape such as \27`)
	}
}
