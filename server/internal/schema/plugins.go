package schema

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// pluginSet has the plugins that a server checks and compiles.
type pluginSet interface {
	resource.PluginSet
	All() []plugin.Plugin
}

// described is a plugin with the objects of its example.
type described struct {
	plugin.Plugin
	examples []*musterv1.Resource
	// usable is set once a kind has the plugin.
	usable bool
}

// config is a plugin's configuration.
type config = map[string]any

func (b *builder) readPlugins() {
	if b.set == nil {
		return
	}
	for _, p := range b.set.All() {
		d := described{Plugin: p}
		if file, _ := resource.DecodeFile(p.Name, []byte(p.Example)); file != nil {
			d.examples = file.Resources
		}
		b.plugins = append(b.plugins, d)
	}
	slices.SortFunc(b.plugins, func(p, q described) int { return strings.Compare(p.Name, q.Name) })
}

func (b *builder) listPlugins() {
	for _, p := range b.plugins {
		if p.usable {
			b.Plugins = append(b.Plugins, &musterv1.PluginDescription{Name: p.Name, Text: withoutLinks(p.Text), Agent: withoutLinks(catalog.PluginNamed(p.Name).Agent)})
		}
	}
}

// whereOf returns the place of a kind's plugins.
func whereOf(kind string) resource.Where {
	return map[string]resource.Where{
		"service": resource.WhereService, "route": resource.WhereRoute, "plugin_config": resource.WhereRoute,
		"stream_route": resource.WhereStreamRoute, "global_rule": resource.WhereGlobalRule, "plugin_metadata": resource.WhereMetadata,
		"consumer": resource.WhereConsumer, "consumer_group": resource.WhereConsumerGroup, "credential": resource.WhereCredential,
	}[kind]
}

// pluginsOf describes the plugins that a kind can have.
func (b *builder) pluginsOf(kind string) uint32 {
	return b.once("plugins of "+kind, func() *musterv1.SchemaObject {
		o := &musterv1.SchemaObject{PluginsOf: kind}
		for i := range b.plugins {
			u := use{builder: b, plugin: &b.plugins[i], kind: kind, where: whereOf(kind)}
			if s := u.plugin.Schemas[u.where]; s != nil && s.Unsupported == "" {
				u.plugin.usable = true
				o.Fields = append(o.Fields, u.describe(s))
			}
		}
		return o
	})
}

// use is a plugin on a kind.
type use struct {
	*builder
	plugin *described
	kind   string
	where  resource.Where
	// example is valid here, or nil.
	example config
	// reference has the fields by their paths.
	reference map[string]plugin.Field
}

func (u use) describe(s *plugin.Schema) *musterv1.SchemaField {
	u.example, u.reference = u.findExample(), map[string]plugin.Field{}
	alone := plugin.Plugin{Schemas: plugin.Schemas{resource.WhereRoute: s}}
	for _, f := range alone.Reference()[0].Fields {
		u.reference[f.Name] = f
	}
	o := u.properties(s, "")
	if meta := u.meta(); meta != 0 {
		o.Fields = append(o.Fields, &musterv1.SchemaField{Name: "_meta", Type: "object", Text: "Fields that every plugin accepts.", Object: meta})
	}
	f := &musterv1.SchemaField{Name: u.plugin.Name, Type: "object", Object: u.add(o)}
	if u.example != nil {
		f.Example = asJSON(u.example)
	}
	return f
}

// properties describes the fields below a path of the reference, such as `rules[].`.
func (u use) properties(s *plugin.Schema, path string) *musterv1.SchemaObject {
	o := &musterv1.SchemaObject{}
	if s == nil {
		return o
	}
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		ref, p := u.reference[path+name], s.Properties[name]
		if ref.Type == "" {
			continue
		}
		f := fieldOf(name, ref)
		f.Object, f.Items = u.add(u.properties(p, ref.Name+".")), u.add(u.properties(p.Items, ref.Name+"[]."))
		if name == "upstream" && f.GetObject() == 0 && p.Type == "object" {
			f.Object = u.object(name)
		}
		choices := choicesOf(p)
		for _, value := range choices {
			if !u.unsupported(ref, value) {
				f.Choices = append(f.Choices, asJSON(value))
			}
		}
		// A switch that cannot be turned on is of no use.
		if len(choices) == 0 || (len(f.GetChoices()) > 0 && !slices.Equal(f.GetChoices(), []string{"false"})) {
			o.Fields = append(o.Fields, f)
		}
	}
	return o
}

// unsupported reports whether the check refuses a value here but not on a route, which a schema that both share
// cannot say. A value that both refuse depends on other fields.
func (u use) unsupported(ref plugin.Field, value any) bool {
	if strings.HasPrefix(ref.Type, "list") {
		value = []any{value}
	}
	refused := func(where resource.Where) bool {
		return slices.ContainsFunc(u.set.Check(u.plugin.Name, where, structOf(with(u.example, ref.Name, value))), func(p resource.Problem) bool {
			return !p.Warning && p.Code == resource.CodeUnsupported && strings.HasPrefix(p.Path, ref.Name)
		})
	}
	return refused(u.where) && !refused(resource.WhereRoute)
}

func fieldOf(name string, ref plugin.Field) *musterv1.SchemaField {
	return &musterv1.SchemaField{Name: name, Type: ref.Type, Text: withoutLinks(ref.Text), Required: ref.Required, DefaultValue: ref.Default, Values: ref.Values}
}

func choicesOf(s *plugin.Schema) []any {
	switch {
	case s.Items != nil:
		return choicesOf(s.Items)
	case len(s.Only) > 0:
		return s.Only
	case s.Type == "boolean":
		return []any{true, false}
	}
	return s.Enum
}

// meta describes `_meta`. Only the check knows where its fields are supported.
func (u use) meta() uint32 {
	if u.where == resource.WhereMetadata || u.where == resource.WhereCredential {
		return 0
	}
	o := &musterv1.SchemaObject{}
	for _, ref := range plugin.MetaFields() {
		sample := map[string]any{"boolean": false, "integer": 1, "list": []any{[]any{"uri", "==", "/"}}}[ref.Type]
		if sample == nil || u.fault(with(u.example, ref.Name, sample)) != "" {
			continue
		}
		f := fieldOf(strings.TrimPrefix(ref.Name, "_meta."), ref)
		for _, value := range choicesOf(&plugin.Schema{Type: ref.Type}) {
			f.Choices = append(f.Choices, asJSON(value))
		}
		o.Fields = append(o.Fields, f)
	}
	return u.add(o)
}

// with returns a copy of a configuration with a value at a path of the reference.
func with(c config, path string, value any) config {
	name, rest, nested := strings.Cut(path, ".")
	if nested {
		value = with(nil, rest, value)
	}
	out := config{}
	maps.Copy(out, c)
	out[strings.TrimSuffix(name, "[]")] = value
	return out
}

// findExample takes a configuration from the plugin's example, preferably of this kind, without the fields that are
// not valid here. It returns nil if none remains valid.
func (u use) findExample() config {
	var own, others []config
	for _, r := range u.plugin.examples {
		m := r.ProtoReflect()
		fd := m.WhichOneof(m.Descriptor().Oneofs().Get(0))
		found := r.GetPluginMetadata().GetMetadata()
		if holder, ok := m.Get(fd).Message().Interface().(interface {
			GetPlugins() map[string]*structpb.Struct
		}); ok {
			found = holder.GetPlugins()[u.plugin.Name]
		}
		switch {
		case found == nil:
		case u.plugin.Schemas[whereOf(string(fd.Name()))] == u.plugin.Schemas[u.where]:
			own = append(own, u.plugin.selfContained(found))
		default:
			others = append(others, u.plugin.selfContained(found))
		}
	}
	for _, c := range slices.Concat(own, others, []config{{}}) {
		for {
			name := u.fault(c)
			if name == "" {
				return c
			}
			if _, has := c[name]; !has {
				break
			}
			delete(c, name)
		}
	}
	return nil
}

// selfContained returns a configuration of the example, with its upstreams in place of references to them.
func (d *described) selfContained(s *structpb.Struct) config {
	text := asJSON(s.AsMap())
	for _, r := range d.examples {
		if upstream := r.GetUpstream(); upstream != nil {
			var nodes []config
			for _, node := range upstream.GetNodes() {
				nodes = append(nodes, config{"host": node.GetHost(), "port": node.GetPort()})
			}
			text = strings.ReplaceAll(text, `"upstream_id":`+asJSON(upstream.GetId()), `"upstream":`+asJSON(config{"nodes": nodes}))
		}
	}
	var c config
	_ = json.Unmarshal([]byte(text), &c) // one member was replaced by another
	return c
}

// fault returns the top field of a configuration that is invalid or ineffective: "." for the whole,
// and "" if there is none.
func (u use) fault(c config) string {
	top := func(path string) string {
		if i := strings.IndexAny(path+".", ".["); i > 0 {
			return path[:i]
		}
		return "."
	}
	for _, p := range u.set.Check(u.plugin.Name, u.where, structOf(c)) {
		if !p.Warning || p.Code == resource.CodeUnknown || strings.HasPrefix(p.Path, "_meta.") {
			return top(p.Path)
		}
	}
	return ""
}

func structOf(c config) *structpb.Struct {
	s, _ := structpb.NewStruct(c) // it has only values of JSON
	return s
}

func asJSON(value any) string {
	text, _ := json.Marshal(value) // as in structOf
	return string(text)
}
