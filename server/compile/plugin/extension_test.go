package plugin

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/builtin"
	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// everyField returns a value with each field that a schema allows, and one that it does not know.
func everyField(s *Schema) any {
	switch {
	case len(s.Enum) > 0:
		return s.Enum[len(s.Enum)-1]
	case s.Default != nil && s.Type != "boolean":
		return s.Default
	}
	switch s.Type {
	case "object":
		fields := map[string]any{}
		for name, field := range s.Properties {
			if field.Unsupported == "" {
				fields[name] = everyField(field)
			}
		}
		if fields["hash"] != nil { // of htpasswd-auth
			fields["hash"] = apr1Hash
		}
		if s.Values == nil {
			fields["written_by_a_user"] = true
		}
		return fields
	case "array":
		if s.Items == nil || s.Items.Type == "" {
			return []any{}
		}
		return []any{everyField(s.Items)}
	case "string":
		return "http://127.0.0.1:1/x"
	case "integer", "number":
		return 1
	}
	return true
}

// Data planes refuse fields that they do not know, so they must know all that the compiler delivers.
func TestDelivered_DataPlanesKnowEveryField(t *testing.T) {
	host := builtin.New(extension.Env{})
	delivered := map[string]bool{}
	for _, p := range All() {
		for where, schema := range p.Schemas {
			fields, ok := everyField(schema).(map[string]any)
			if !ok || catalog.PluginNamed(p.Name).Agent == catalog.Never {
				continue
			}
			value, err := structpb.NewStruct(fields)
			if err != nil {
				t.Fatal(err)
			}
			key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}
			out, config := &Output{set: Set(), object: key, owner: key, route: &musterv1.Route{Id: "r"}}, Config{Struct: value, schema: schema, where: where}
			switch {
			case where == resource.WhereRoute && resource.IsInlineCode(p.Name):
				value.Fields["phase"] = structpb.NewStringValue("access")
				out, _ = Set().CompileRoute(nil, out.route, []Configured{{Name: p.Name, Config: value, Origin: key, Where: where}})
				out.Parts, delivered[p.Name] = append(out.Parts, out.Programs...), len(out.Programs) > 0
			case where == resource.WhereRoute:
				p.Compile(out, config)
			case where == resource.WhereCredential && p.Identify != nil:
				p.Identify(out, "alice", config)
			case where == resource.WhereMetadata && p.Defaults != nil:
				out.add(p.Defaults(config))
			}
			for _, part := range out.Parts {
				name := strings.TrimPrefix(strings.TrimPrefix(part.Name, wire.ExtensionSecrets), wire.CredentialSecrets)
				if name == part.Name {
					continue
				}
				plugin, id, _ := strings.Cut(name, "/")
				delivered[plugin] = true
				if err := host.Configure(plugin, id, part.Config); err != nil {
					t.Errorf("%s on a %s: %v", p.Name, where, err)
				}
			}
		}
	}
	for _, p := range catalog.Plugins() {
		if p.Agent == catalog.Always && !delivered[p.Name] {
			t.Errorf("the catalog says that %s needs an agent, but it delivers nothing to package extension", p.Name)
		}
	}
	if len(delivered) < 19 {
		t.Errorf("only these plugins were tried: %v", delivered)
	}
}
