package schema

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/reference"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// builder collects the objects of a response.
type builder struct {
	*musterv1.GetSchemaResponse
	explained *reference.Objects
	set       pluginSet
	plugins   []described
	// byContent and byName have the indexes of the objects.
	byContent, byName map[string]uint32
}

// describe returns the schema of a group's files. plugins may be nil.
func describe(plugins pluginSet) *musterv1.GetSchemaResponse {
	file := &musterv1.SchemaObject{}
	b := &builder{
		GetSchemaResponse: &musterv1.GetSchemaResponse{Objects: []*musterv1.SchemaObject{file}},
		explained:         reference.Read(), set: plugins, byContent: map[string]uint32{}, byName: map[string]uint32{},
	}
	b.readPlugins()
	kinds := (&musterv1.Resource{}).ProtoReflect().Descriptor().Fields()
	for i := range kinds.Len() {
		file.Fields = append(file.Fields, b.section(string(kinds.Get(i).Name())))
	}
	b.listPlugins()
	return b.GetSchemaResponse
}

// section describes the key of a file that has the objects of a kind.
func (b *builder) section(name string) *musterv1.SchemaField {
	kind, _ := resource.ParseKind(name) // it is a field of Resource
	f := &musterv1.SchemaField{Name: resource.KindPlural(kind), Type: "object", Text: withoutLinks(b.explained.ByName[name].Text)}
	switch name {
	case "settings":
		f.Object = b.object(name)
	case "plugin_metadata":
		f.Object = b.pluginsOf(name)
	case "global_rule": // files have both forms
		f.Object, f.Items = b.pluginsOf(name), b.object(name)
	default:
		f.Type, f.Items = "list of "+name, b.object(name)
	}
	return f
}

// add returns the index of an object, which equal objects share. An object without fields has none.
func (b *builder) add(o *musterv1.SchemaObject) uint32 {
	if len(o.GetFields()) == 0 {
		return 0
	}
	content, _ := proto.Marshal(o) // its strings are valid UTF-8
	if b.byContent[string(content)] == 0 {
		b.byContent[string(content)] = uint32(len(b.Objects))
		b.Objects = append(b.Objects, o)
	}
	return b.byContent[string(content)]
}

// once is add for an object that several fields hold.
func (b *builder) once(name string, build func() *musterv1.SchemaObject) uint32 {
	if _, built := b.byName[name]; !built {
		b.byName[name] = b.add(build())
	}
	return b.byName[name]
}

// object describes an object of `muster explain`.
func (b *builder) object(name string) uint32 {
	return b.once(name, func() *musterv1.SchemaObject {
		o := &musterv1.SchemaObject{}
		for _, e := range b.explained.FieldsOf(&reference.Entry{Object: name}) {
			written := !strings.HasPrefix(e.Text, "Refused") && !strings.HasPrefix(e.Text, "Set by the server") &&
				e.Path != "custom_plugin.file" // an editor has no other files
			if written {
				o.Fields = append(o.Fields, b.field(name, e))
			}
		}
		return o
	})
}

var link = regexp.MustCompile(`\[([^\]]+)\]\([^)\s]+\)`)

// withoutLinks replaces the links of Markdown, which are relative to the manual, by their words.
func withoutLinks(text string) string { return link.ReplaceAllString(text, "$1") }

// choice matches a value in a line such as "`http`, or `https` with a `scheme` that uses TLS; `tcp`".
var choice = regexp.MustCompile("(?:^|[,;] |or )`([^`]+)`")

func (b *builder) field(object string, e *reference.Entry) *musterv1.SchemaField {
	f := &musterv1.SchemaField{Name: e.Name(), Aliases: e.Also, Type: e.Type, Text: withoutLinks(e.Text), DefaultValue: e.Default, Values: e.Values, Example: e.Example}
	switch {
	case e.Name() == "plugins":
		f.Object = b.pluginsOf(object)
	case e.Path == "credential.config":
		f.Object, f.SelectedBy = b.pluginsOf(object), "type"
	case e.Path == "credential.type":
		if i := b.pluginsOf(object); i != 0 {
			for _, p := range b.Objects[i].GetFields() {
				f.Choices = append(f.Choices, strconv.Quote(p.GetName()))
			}
		}
	case e.Path == "ssl.certificates":
		f.Items = b.certificate()
	case e.Type == "boolean":
		f.Choices = []string{"true", "false"}
	case strings.HasPrefix(e.Values, "`"):
		for _, m := range choice.FindAllStringSubmatch(e.Values, -1) {
			value := m[1]
			if strings.HasSuffix(e.Type, "string") {
				value = strconv.Quote(value)
			}
			f.Choices = append(f.Choices, value)
		}
	case strings.HasPrefix(e.Type, "list of "):
		f.Items = b.object(e.Object)
	default:
		f.Object = b.object(e.Object)
	}
	return f
}

// certificate describes adc's pair of a certificate and its key.
func (b *builder) certificate() uint32 {
	ssl := b.explained.ByName["ssl"].Fields
	field := func(name, as string) *musterv1.SchemaField {
		e := ssl[slices.IndexFunc(ssl, func(e *reference.Entry) bool { return e.Name() == name })]
		return &musterv1.SchemaField{Name: as, Type: e.Type, Text: e.Text, Required: true}
	}
	return b.add(&musterv1.SchemaObject{Fields: []*musterv1.SchemaField{field("cert", "certificate"), field("key", "key")}})
}
