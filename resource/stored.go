package resource

import "slices"

// stored reads what `muster get` prints as YAML or JSON: objects as the server has them,
// one or a list, each under `resource` and its kind, with what the server knows of it
// beside. It returns false for any other text.
func (d *fileDecoder) stored(n *node) bool {
	objects := []*node{n}
	if n.kind == listNode {
		objects = n.items
	}
	if len(objects) == 0 || slices.ContainsFunc(objects, func(o *node) bool { return o.kind != mapNode || o.get("resource") == nil }) {
		return false
	}
	for i, o := range objects {
		var at *cursor
		if n.kind == listNode {
			at = &cursor{seg: indexSegment(i)}
		}
		d.storedObject(o.get("resource"), &cursor{parent: at, seg: "resource"})
	}
	return true
}

func (d *fileDecoder) storedObject(n *node, c *cursor) {
	if n.kind != mapNode || len(n.fields) != 1 {
		d.report(c, n.at, CodeRequired, "a resource is one object under its kind", "for example route: {...}")
		return
	}
	f := n.fields[0]
	c = &cursor{parent: c, seg: shownSegment(f.key), place: &place{at: f.at}}
	kind, err := ParseKind(f.key)
	if err != nil {
		d.report(c, f.at, CodeUnknown, "unknown resource kind", "")
		return
	}
	r, m := newResource(kind)
	d.message(m, f.value, c, nil)
	kept, told := len(d.file.Resources), len(d.problems)
	if d.keep(r, f.value, c); len(d.file.Resources) == kept && len(d.problems) == told {
		d.report(c, f.at, CodeRequired, "the object has no id", "")
	}
}
