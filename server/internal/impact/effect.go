package impact

import (
	"bytes"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// splitByEffect returns the changes that may alter a compiled resource, and those that alter none. It compiles them
// all, and then those of labels and descriptions together, because a compilation for each could take quadratic time.
func (d Difference) splitByEffect(before *compile.Compiled) (effective, idle []state.Change) {
	compilesAlike := func(after state.View, changes []state.Change) bool {
		_, delta, _ := before.Next(after, changes)
		return len(delta.Upsert)+len(delta.Remove) == 0
	}
	if before == nil {
		return d.Changes, nil
	}
	if compilesAlike(d.After, d.Changes) {
		return nil, d.Changes
	}
	var entries []*state.Entry
	for _, c := range d.Changes {
		if c.Before != nil && c.After != nil && bytes.Equal(digestWithoutNotes(c.Before), digestWithoutNotes(c.After)) {
			idle, entries = append(idle, c), append(entries, c.After)
		} else {
			effective = append(effective, c)
		}
	}
	if len(idle) == 0 || len(effective) == 0 || !compilesAlike(d.Before.With(entries), idle) { // opa can send labels
		return d.Changes, nil
	}
	return effective, idle
}

// digestWithoutNotes returns the digest of an entry with its secrets, but without its labels and description.
func digestWithoutNotes(e *state.Entry) []byte {
	r := proto.CloneOf(e.Served())
	r.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, kind protoreflect.Value) bool {
		for _, name := range []protoreflect.Name{"labels", "desc"} {
			if field := kind.Message().Descriptor().Fields().ByName(name); field != nil {
				kind.Message().Clear(field)
			}
		}
		return true
	})
	return resource.Digest(r)
}
