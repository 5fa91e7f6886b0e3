package protowalk

import (
	"reflect"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"
)

// Nested is m.Range for the fields that hold messages, maps or doubles, except for the number of a
// structpb.Value. Range itself reads every field by reflection, and most fields of an object are scalars.
func Nested(m protoreflect.Message, visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	message := m.Interface()
	if v, ok := message.(*structpb.Value); ok {
		switch v.GetKind().(type) {
		case *structpb.Value_StructValue, *structpb.Value_ListValue:
		default:
			return
		}
	}
	fields := reflect.Indirect(reflect.ValueOf(message))
	if !fields.IsValid() {
		return
	}
	for _, c := range candidatesOf(m.Descriptor(), fields.Type()) {
		if c.index >= 0 && fields.Field(c.index).IsNil() {
			continue
		}
		fd := c.field
		if c.oneof != nil {
			if fd = m.WhichOneof(c.oneof); fd == nil || !isNested(fd) {
				continue
			}
		} else if !m.Has(fd) {
			continue
		}
		if !visit(fd, m.Get(fd)) {
			return
		}
	}
}

func isNested(fd protoreflect.FieldDescriptor) bool {
	return fd.Message() != nil || fd.Kind() == protoreflect.DoubleKind
}

// candidate is a field that Nested visits if it is set, or a oneof with such fields.
type candidate struct {
	field protoreflect.FieldDescriptor
	oneof protoreflect.OneofDescriptor
	// index is that of the Go field, which is nil if the field is not set; -1 if there is no such Go field.
	// Testing it costs a tenth of Message.Has.
	index int
}

type messageType struct {
	descriptor protoreflect.MessageDescriptor
	goType     reflect.Type
}

// candidates has the result of candidatesOf for each messageType.
var candidates sync.Map

func candidatesOf(descriptor protoreflect.MessageDescriptor, goType reflect.Type) []candidate {
	key := messageType{descriptor, goType}
	if found, ok := candidates.Load(key); ok {
		return found.([]candidate)
	}
	var all []candidate
	for i := range descriptor.Fields().Len() {
		fd := descriptor.Fields().Get(i)
		switch of := fd.ContainingOneof(); {
		case !isNested(fd):
		case of == nil || of.IsSynthetic():
			all = append(all, candidate{field: fd, index: nillableField(goType, fd.Name())})
		case len(all) == 0 || all[len(all)-1].oneof != of:
			all = append(all, candidate{oneof: of, index: -1})
		}
	}
	candidates.Store(key, all)
	return all
}

// nillableField returns the index of the pointer, slice or map that generated code has for a field, or -1.
func nillableField(goType reflect.Type, name protoreflect.Name) int {
	if goType.Kind() != reflect.Struct {
		return -1
	}
	for f := range goType.Fields() {
		kind := f.Type.Kind()
		if (kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Map) && f.IsExported() &&
			slices.Contains(strings.Split(f.Tag.Get("protobuf"), ","), "name="+string(name)) {
			return f.Index[0]
		}
	}
	return -1
}
