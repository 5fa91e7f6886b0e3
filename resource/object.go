package resource

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Decoder reads resources. The zero Decoder knows the xDS messages that the
// program links in.
type Decoder struct {
	// Types finds the messages of xds_resources. Nil is protoregistry.GlobalTypes.
	Types Resolver
	// Plugins says which values of plugin configurations the excerpts in problems may
	// show. Nil shows none.
	Plugins PluginFields
	// Env finds environment variables, which File puts in place of ${NAME}, ${{NAME}} and
	// ${{NAME:=default}}. Nil leaves these texts as they are.
	Env func(name string) (value string, found bool)
	// Variables is used in place of Env if it is set.
	Variables func(name string) (value Variable, found bool)
	// All has every problem of a text listed, not only the first 1,000, and File sets
	// their Object.
	All bool
	// Small gives File the limits of one object, on its size and on what its aliases repeat. It is for a server.
	Small bool
	// Owner, if set, makes File give every object the label `muster/owner` with this value, and derive the id of a
	// global rule as OWNER.PLUGIN, so that it does not replace another owner's rule for the plugin.
	Owner string
	// ReadSource reads the `file` of a custom plugin, and returns the name by which problems call it. File may call it again,
	// also after it has returned, and needs the same result. Nil refuses the field.
	ReadSource func(path string) (name string, data []byte, err error)
}

// DecodeObject is Decoder.Object of the zero Decoder.
func DecodeObject(kind musterv1.Kind, data []byte) (*musterv1.Resource, Positions, Problems) {
	return Decoder{}.Object(kind, data)
}

// Object reads one object as the Admin API carries it, in JSON or YAML, at most
// 4 MiB. Ids may be missing, as they are where the URL has them: a credential's
// consumer and any kind's id are then empty, for the caller to fill in. The
// object of a plugin_metadata is the metadata itself, beside an optional `id`.
//
// The resource is nil when the text cannot be read at all; otherwise it holds
// what could be read, beside the problems. Paths of problems are relative to the
// object, by the names that the text uses.
func (d Decoder) Object(kind musterv1.Kind, data []byte) (*musterv1.Resource, Positions, Problems) {
	src, failure := parseSource("", data, maxObjectSize)
	if failure != nil {
		return nil, Positions{}, src.failed(failure)
	}
	r, m := newResource(kind)
	if r == nil {
		return nil, Positions{}, Problems{{Code: CodeUnknown, Message: fmt.Sprintf("there is no resource kind %d", kind)}}
	}
	w := d.decoder(src)
	top := &place{at: src.root.at}
	c := &cursor{place: top}
	if kind == musterv1.Kind_KIND_PLUGIN_METADATA {
		w.metadata(r.GetPluginMetadata(), src.root, c)
	} else {
		w.message(m, src.root, c, nil)
	}
	Normalize(r)
	return r, Positions{only: &object{src: src, place: top}}, w.finish()
}

func (d Decoder) decoder(src *source) *decoder {
	w := &decoder{src: src, types: d.Types, plugins: d.Plugins, all: d.All, owner: d.Owner}
	if w.types == nil {
		w.types = protoregistry.GlobalTypes
	}
	return w
}

// metadata fills the metadata of a plugin from the bare object.
func (d *decoder) metadata(m *musterv1.PluginMetadata, n *node, c *cursor) {
	if n.kind != mapNode {
		d.mismatch(c, n, "an object", false)
		return
	}
	body := d.metadataLabels(m, n, c)
	if given := body.get("id"); given != nil {
		id := m.ProtoReflect().Descriptor().Fields().ByName("id")
		if value, ok := d.scalar(id, given, c.field("id", "id", given.at), false); ok {
			m.Id = value.String()
		}
		body.remove("id")
	}
	// The canonical path has the field `metadata`, the text does not.
	inner := &cursor{parent: c.parent, seg: c.seg, place: c.place.child("metadata", n.at)}
	m.Metadata = &structpb.Struct{Fields: d.freeFields(body, inner, d.pluginRule("muster.v1.PluginMetadata", m.GetId()))}
}

// metadataLabels reads the labels of a bare object of metadata, and returns a copy of the object without them.
func (d *decoder) metadataLabels(m *musterv1.PluginMetadata, n *node, c *cursor) *node {
	body := *n
	body.fields = slices.Clone(n.fields)
	if i := slices.IndexFunc(n.fields, func(f field) bool { return f.key == "labels" }); i >= 0 {
		d.message(m.ProtoReflect(), &node{kind: mapNode, at: n.at, fields: n.fields[i : i+1]}, c, nil)
		body.remove("labels")
	}
	return &body
}

// newResource returns an empty resource of the kind and its message, nil for an
// unknown kind.
func newResource(kind musterv1.Kind) (*musterv1.Resource, protoreflect.Message) {
	r := &musterv1.Resource{}
	m := r.ProtoReflect()
	// The fields of Resource have the numbers of their kinds.
	fd := m.Descriptor().Fields().ByNumber(protoreflect.FieldNumber(kind))
	if fd == nil {
		return nil, nil
	}
	return r, m.Mutable(fd).Message()
}

// body returns the resource's message, nil when it has none.
func body(r *musterv1.Resource) protoreflect.Message {
	m := r.ProtoReflect()
	if !m.IsValid() {
		return nil
	}
	fd := m.WhichOneof(m.Descriptor().Oneofs().ByName("kind"))
	if fd == nil {
		return nil
	}
	return m.Get(fd).Message()
}
