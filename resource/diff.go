package resource

import (
	"bytes"

	"google.golang.org/protobuf/reflect/protoregistry"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// FieldDiff is one field that differs between two states of an object.
type FieldDiff struct {
	// Path is the field, `upstream.nodes[0].weight`.
	Path string
	// Before and After are the values as JSON; empty when the field is absent. A
	// secret is `"***"`, also where it changed.
	Before, After string
}

// DiffFields returns the fields that differ, in the order of the messages'
// fields. Either resource may be nil, which has no fields. Objects are compared
// field by field, lists element by element; the fields that the server sets are
// passed over.
func DiffFields(before, after *musterv1.Resource) []FieldDiff {
	if body(before) != nil && bytes.Equal(Digest(before), Digest(after)) { // a fraction of the cost of the trees
		return nil
	}
	d := &differ{}
	d.compare("", sideOf(before), sideOf(after))
	return d.diffs
}

// side is a value of one of the two states, and what is shown of it.
type side struct{ value, shown *node }

// sideOf returns the object's trees, nil of nil.
func sideOf(r *musterv1.Resource) side { return side{treeOf(r), treeOf(Redact(r))} }

func treeOf(r *musterv1.Resource) *node {
	if body(r) == nil {
		return nil
	}
	n, err := writer{types: protoregistry.GlobalTypes}.tree(r)
	if err != nil {
		return nil
	}
	for _, name := range serverFields {
		n.remove(string(name))
	}
	return n
}

func (s side) exists() bool { return s.value != nil }

// hasParts reports whether the value consists of parts that can differ by
// themselves. What is shown has the same ones, unless it is a secret as a whole.
func (s side) hasParts() bool {
	parts := func(n *node) bool {
		return n != nil && (n.kind == mapNode && len(n.fields) > 0 || n.kind == listNode && len(n.items) > 0)
	}
	return parts(s.value) && parts(s.shown)
}

func (s side) field(key string) side {
	if s.value == nil {
		return side{}
	}
	out := side{s.value.get(key), s.shown.get(key)}
	if out.shown == nil {
		out.shown = newString(mask)
	}
	return out
}

func (s side) item(i int) side {
	if s.value == nil || i >= len(s.value.items) {
		return side{}
	}
	return side{s.value.items[i], s.shown.items[i]}
}

func (s side) String() string {
	if s.value == nil {
		return ""
	}
	return string(appendJSON(nil, s.shown))
}

type differ struct{ diffs []FieldDiff }

// compare adds the differences between two values, of which one may be absent.
func (d *differ) compare(path string, before, after side) {
	switch {
	case !before.exists() && !after.exists():
	case before.hasParts() && after.hasParts() && before.value.kind == after.value.kind,
		!before.exists() && after.hasParts(), !after.exists() && before.hasParts():
		d.parts(path, before, after)
	case !before.exists() || !after.exists() || string(appendJSON(nil, before.value)) != string(appendJSON(nil, after.value)):
		d.diffs = append(d.diffs, FieldDiff{Path: path, Before: before.String(), After: after.String()})
	}
}

// parts compares the parts of two values of the same kind, or of one.
func (d *differ) parts(path string, before, after side) {
	var none node
	b, a := before.value, after.value
	if b == nil {
		b = &none
	}
	if a == nil {
		a = &none
	}
	for i := range max(len(b.items), len(a.items)) {
		d.compare(joinPath(path, indexSegment(i)), before.item(i), after.item(i))
	}
	for _, f := range b.fields {
		d.compare(joinPath(path, nameSegment(f.key)), before.field(f.key), after.field(f.key))
	}
	for _, f := range a.fields {
		if b.get(f.key) == nil {
			d.compare(joinPath(path, nameSegment(f.key)), side{}, after.field(f.key))
		}
	}
}
