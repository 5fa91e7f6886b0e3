package plugin

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

var _ resource.PluginTypes = (*Plugins)(nil)

// FieldType implements [resource.PluginTypes].
func (s *Plugins) FieldType(plugin string, where resource.Where, path string) string {
	if field, isMeta := strings.CutPrefix(path, "_meta."); isMeta {
		return metaSchema().fieldType(field)
	}
	if field, inline := strings.CutPrefix(path, "rules.weighted_upstreams.upstream."); inline {
		return messageFieldType((*musterv1.Upstream)(nil).ProtoReflect().Descriptor(), field)
	}
	if listed, isListed := strings.CutPrefix(path, "auth_plugins."); isListed {
		plugin, path, _ = strings.Cut(listed, ".")
	}
	p := s.byName[plugin]
	if p == nil || p.Schemas[where] == nil {
		return ""
	}
	return p.Schemas[where].fieldType(path)
}

// fieldType returns the type at a path below the schema. Values under names that the user chooses, such as those of headers, are
// text, except in the configuration of code and in a JSON schema.
func (s *Schema) fieldType(path string) string {
	names := strings.Split(path, ".")
	for i, name := range names {
		field := s.Properties[name]
		switch {
		case field == nil && (s.Values == nil || i == 0 || names[0] == "response_schema"):
			return ""
		case field == nil:
			return cmp.Or(s.Values.Type, "string")
		}
		s = field
		for s.Items != nil {
			s = s.Items
		}
	}
	return s.Type
}

// messageFieldType is [Schema.fieldType] for a message.
func messageFieldType(message protoreflect.MessageDescriptor, path string) string {
	name, rest, nested := strings.Cut(path, ".")
	switch field := message.Fields().ByName(protoreflect.Name(name)); {
	case field == nil || nested != (field.Message() != nil):
		return ""
	case nested:
		return messageFieldType(field.Message(), rest)
	case field.Kind() == protoreflect.StringKind:
		return "string"
	case field.Kind() == protoreflect.BoolKind:
		return "boolean"
	}
	return "number"
}
