package listing

import (
	"slices"
	"strconv"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Resource reports whether a resource matches. Its secrets make no difference, so that a search
// cannot test guesses of them.
func (s Search) Resource(r *musterv1.Resource) bool {
	// Redacting is the expensive part.
	return len(s) == 0 || s.in(appendTexts(nil, r.ProtoReflect())) && s.in(appendTexts(nil, resource.Redact(r).ProtoReflect()))
}

// appendTexts appends what a search covers of a resource, its body or an upstream.
func appendTexts(texts []string, m protoreflect.Message) []string {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch name := f.Name(); {
		case m.Descriptor().Name() == "Resource", name == "upstream":
			texts = appendTexts(texts, v.Message())
		case name == "upstreams":
			for i := range v.List().Len() {
				texts = appendTexts(texts, v.List().Get(i).Message())
			}
		case name == "nodes":
			for i := range v.List().Len() {
				node := v.List().Get(i).Message().Interface().(*musterv1.Node)
				texts = append(texts, node.GetHost()+":"+strconv.Itoa(int(node.GetPort())))
			}
		case name == "labels", name == "plugins":
			v.Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
				text := key.String()
				if name == "labels" {
					text += "=" + value.String()
				}
				texts = append(texts, text)
				return true
			})
		case name == "hosts", name == "uris", name == "snis":
			for i := range v.List().Len() {
				texts = append(texts, v.List().Get(i).String())
			}
		case slices.Contains([]protoreflect.Name{"id", "name", "desc", "username", "consumer", "sni", "path_prefix", "service_id"}, name):
			texts = append(texts, v.String())
		}
		return true
	})
	return texts
}
