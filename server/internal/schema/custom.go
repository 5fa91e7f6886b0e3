package schema

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// A tenant decides how many custom plugins there are, and what their schemas say.
const (
	maxCustom = 1000
	// maxCustomBytes bounds the schemas that one response reads, and separately the fields that it has of them. Later plugins
	// have only their names.
	maxCustomBytes = 1 << 20
	// maxText bounds each description, and the values of a field.
	maxText = 500
)

// inlineCode is a built-in plugin that has the same places and the same `_meta` as a custom one.
const inlineCode = "serverless-pre-function"

// Version returns a value that changes with the result of [WithCustom], as long as the server's version is the same.
func Version(g *state.Group) string {
	h := sha256.New()
	fmt.Fprintln(h, g.Epoch(), g.Meta().GetCreatedAt().AsTime().UnixNano())
	for e := range g.View().All(musterv1.Kind_KIND_CUSTOM_PLUGIN) {
		fmt.Fprintln(h, e.Key.ID, e.Revision)
	}
	return hex.EncodeToString(h.Sum(nil)[:12])
}

// WithCustom returns a schema with the custom plugins of a view, except its libraries. The result shares most
// of base, so only its own fields may be changed. It has nothing of a plugin's source or env.
func WithCustom(base *musterv1.GetSchemaResponse, v state.View) *musterv1.GetSchemaResponse {
	out := &musterv1.GetSchemaResponse{Objects: slices.Clone(base.GetObjects()), Plugins: slices.Clone(base.GetPlugins())}
	var places []*musterv1.SchemaObject
	var meta *musterv1.SchemaField
	for i, o := range out.GetObjects() {
		if inline := fieldNamed(o, inlineCode); inline != nil && o.GetPluginsOf() != "" {
			out.Objects[i] = &musterv1.SchemaObject{PluginsOf: o.GetPluginsOf(), Fields: slices.Clone(o.GetFields())}
			places = append(places, out.GetObjects()[i])
			if o.GetPluginsOf() == "route" {
				meta = fieldNamed(base.GetObjects()[inline.GetObject()], "_meta")
			}
		}
	}
	var listed, read, written int
	for e := range v.All(musterv1.Kind_KIND_CUSTOM_PLUGIN) {
		p := e.Resource.GetCustomPlugin()
		m := p.GetModule()
		if len(m.GetPhases()) == 0 {
			continue
		}
		if listed++; listed > maxCustom {
			out.OmittedPlugins++
			continue
		}
		description := &musterv1.PluginDescription{Name: p.GetId(), Text: clip(p.GetDesc()), Custom: true, Owner: e.Owner()}
		out.Plugins = append(out.Plugins, description)
		f := &musterv1.SchemaField{Name: p.GetId(), Type: "object"}
		if read += len(m.GetSchema()); max(read, written) <= maxCustomBytes {
			written += addConfig(out, f, m.GetSchema(), meta) + len(places)*len(f.GetExample())
		} else {
			description.FieldsOmitted = m.GetSchema() != ""
		}
		for _, o := range places {
			if o.GetPluginsOf() != "global_rule" || (!m.GetReadsBody() && !m.GetSetsPath()) {
				o.Fields = append(o.Fields, f)
			}
		}
	}
	slices.SortFunc(out.Plugins, func(p, q *musterv1.PluginDescription) int { return strings.Compare(p.GetName(), q.GetName()) })
	return out
}

// addConfig describes a plugin's field by its JSON Schema, which may be empty. It returns the size of the new objects.
func addConfig(out *musterv1.GetSchemaResponse, f *musterv1.SchemaField, text string, meta *musterv1.SchemaField) (size int) {
	r := &jsonSchema{out: out, left: maxFields}
	_ = json.Unmarshal([]byte(text), &r.root) // without a schema there are no fields
	first := len(out.GetObjects())
	o, example := r.object(r.root, nil)
	if meta != nil {
		o.Fields = append(o.Fields, meta)
	}
	f.Object = r.add(o)
	if text := asJSON(example); len(text) <= maxText {
		f.Example = text
	}
	for _, added := range out.GetObjects()[first:] {
		size += proto.Size(added)
	}
	return size
}

func fieldNamed(o *musterv1.SchemaObject, name string) *musterv1.SchemaField {
	if i := slices.IndexFunc(o.GetFields(), func(f *musterv1.SchemaField) bool { return f.GetName() == name }); i >= 0 {
		return o.GetFields()[i]
	}
	return nil
}

func clip(text string) string {
	if len(text) <= maxText {
		return text
	}
	return strings.ToValidUTF8(text[:maxText], "") + "…"
}
