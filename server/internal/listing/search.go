package listing

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Search holds words in lower case. Something matches if each word is part of one of its texts.
type Search []string

// NewSearch splits a query into words.
func NewSearch(query string) Search { return strings.Fields(strings.ToLower(query)) }

func (s Search) in(texts []string) bool {
	all := strings.ToLower(strings.Join(texts, "\n"))
	return !slices.ContainsFunc(s, func(word string) bool { return !strings.Contains(all, word) })
}

// Group reports whether a group matches.
func (s Search) Group(g *musterv1.Group) bool {
	return len(s) == 0 || s.in(appendLabels([]string{g.GetId(), g.GetName(), g.GetDescription()}, g.GetLabels()))
}

func appendLabels(texts []string, labels map[string]string) []string {
	for name, value := range labels {
		texts = append(texts, name+"="+value)
	}
	return texts
}

// Revision reports whether a revision matches.
func (s Search) Revision(r *musterv1.Revision) bool {
	if len(s) == 0 {
		return true
	}
	texts := []string{r.GetAuthor(), r.GetMessage()}
	for _, c := range r.GetChanges() {
		texts = append(texts, resource.KeyFromProto(c.GetKey()).String())
	}
	return s.in(texts)
}

// DataPlane reports whether a data plane matches.
func (s Search) DataPlane(dp *musterv1.DataPlane) bool {
	if len(s) == 0 {
		return true
	}
	texts := []string{dp.GetId(), dp.GetGroup(), dp.GetAddress(), dp.GetHostname(), dp.GetUserAgent(), dp.GetServer()}
	for _, hop := range dp.GetHops() {
		texts = append(texts, hop.GetRelay())
	}
	for _, r := range dp.GetRefusals() {
		for _, key := range r.GetObjects() {
			texts = append(texts, resource.KeyFromProto(key).String())
		}
	}
	return s.in(texts)
}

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
