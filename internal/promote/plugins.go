package promote

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Environment returns the fields of a plugin that belong to an environment. It is EnvironmentOf of the compiler's package
// plugin, which a shared package may not import.
type Environment func(plugin string) (needed, related string)

func (l *localizer) plugins(plugins, given, target map[string]*structpb.Struct) {
	for name, config := range plugins {
		path := "plugins." + name
		needed, related := l.environment(name)
		// These are taken out first, so that their content is not reported again.
		had := present(config, needed)
		if len(had) == 0 && len(present(given[name], needed))+len(present(target[name], needed)) == 0 {
			related = ""
		}
		fields := strings.Fields(needed + " " + related)
		for _, field := range fields {
			set(config, field, nil)
		}
		var code *structpb.Value // it is copied as it is
		if resource.IsInlineCode(name) {
			code = get(config, "functions")
			set(config, "functions", nil)
		}
		inline := inlineUpstreams(config)
		for _, u := range inline {
			delete(u.entry.GetFields(), "upstream")
		}
		l.value(path, structpb.NewStructValue(config), structpb.NewStructValue(given[name]), structpb.NewStructValue(target[name]))
		l.inline(path, inline, inlineUpstreams(given[name]), inlineUpstreams(target[name]))
		if code != nil {
			set(config, "functions", code)
		}

		for _, field := range fields {
			set(config, field, cmp.Or(get(given[name], field), get(target[name], field)))
		}
		// A limit can do without Redis, if the file says so.
		optional := len(present(config, needed)) > 0 || (catalog.PluginNamed(name).Is(catalog.Limits) && get(given[name], "policy").GetStringValue() == "local")
		for _, field := range had {
			switch {
			case get(config, field) != nil:
			case optional:
				l.omitted = append(l.omitted, path+"."+field)
			default:
				l.missing = append(l.missing, path+"."+field)
			}
		}
	}
}

// present returns the listed fields that a configuration has.
func present(config *structpb.Struct, fields string) []string {
	return slices.DeleteFunc(strings.Fields(fields), func(field string) bool { return get(config, field) == nil })
}

func get(config *structpb.Struct, path string) *structpb.Value {
	name, rest, nested := strings.Cut(path, ".")
	if nested {
		return get(config.GetFields()[name].GetStructValue(), rest)
	}
	return config.GetFields()[name]
}

// set writes a field, or deletes it if v is nil.
func set(config *structpb.Struct, path string, v *structpb.Value) {
	if v == nil && get(config, path) == nil {
		return
	}
	if config.Fields == nil {
		config.Fields = map[string]*structpb.Value{}
	}
	switch name, rest, nested := strings.Cut(path, "."); {
	case nested:
		if config.GetFields()[name].GetStructValue() == nil {
			config.Fields[name] = structpb.NewStructValue(&structpb.Struct{})
		}
		set(config.GetFields()[name].GetStructValue(), rest, v)
	case v == nil:
		delete(config.GetFields(), name)
	default:
		config.Fields[name] = v
	}
}

// inlineUpstream is an upstream in a rule of traffic-split.
type inlineUpstream struct {
	path string
	// place is the rule's conditions and the position among its inline upstreams. It survives a reordering of the rules.
	place   string
	entry   *structpb.Struct
	written *structpb.Value
	// decoded is nil if the upstream is invalid.
	decoded *musterv1.Upstream
}

func inlineUpstreams(config *structpb.Struct) (all []inlineUpstream) {
	for i, rule := range get(config, "rules").GetListValue().GetValues() {
		first := len(all)
		for j, entry := range get(rule.GetStructValue(), "weighted_upstreams").GetListValue().GetValues() {
			u := inlineUpstream{path: fmt.Sprintf("rules[%d].weighted_upstreams[%d].upstream", i, j), entry: entry.GetStructValue()}
			if u.written = get(u.entry, "upstream"); u.written == nil {
				continue
			}
			text, _ := u.written.MarshalJSON() // DecodeObject refuses an empty text
			if r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_UPSTREAM, text); len(problems) == 0 {
				u.decoded = r.GetUpstream()
			}
			all = append(all, u)
		}
		match, _ := json.Marshal(get(rule.GetStructValue(), "match").AsInterface()) // it was read from JSON
		for n := first; n < len(all); n++ {
			all[n].place = fmt.Sprintf("%s %d/%d", match, n-first, len(all)-first)
		}
	}
	return all
}

// counterpart finds an inline upstream among those of another group: by name if both have one, else by place.
func (u inlineUpstream) counterpart(others []inlineUpstream, alone bool) inlineUpstream {
	for _, other := range others {
		same := other.place == u.place || (alone && len(others) == 1)
		if a, b := u.decoded.GetName(), other.decoded.GetName(); a != "" && b != "" {
			same = a == b
		}
		if same {
			return other
		}
	}
	return inlineUpstream{}
}

// inline treats the upstreams of traffic-split like any other.
func (l *localizer) inline(path string, source, given, target []inlineUpstream) {
	for _, u := range source {
		at := path + "." + u.path
		g, t := u.counterpart(given, len(source) == 1), u.counterpart(target, len(source) == 1)
		if u.decoded == nil {
			l.missing = append(l.missing, at)
			continue
		}
		l.upstream(at, u.decoded, g.decoded, t.decoded)
		v := t.written
		if !proto.Equal(u.decoded, t.decoded) {
			v = &structpb.Value{}
			if text, err := (protojson.MarshalOptions{UseProtoNames: true}).Marshal(u.decoded); err != nil || v.UnmarshalJSON(text) != nil {
				l.missing = append(l.missing, at)
			}
		}
		set(u.entry, "upstream", v)
	}
}
