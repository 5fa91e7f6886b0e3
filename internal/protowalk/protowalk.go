package protowalk

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"
)

// Nested is m.Range for the fields that hold messages, maps or doubles, except for the number of a
// structpb.Value. Range itself reads every field by reflection, and most fields of an object are scalars.
func Nested(m protoreflect.Message, visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	if v, ok := m.Interface().(*structpb.Value); ok {
		switch v.GetKind().(type) {
		case *structpb.Value_StructValue, *structpb.Value_ListValue:
		default:
			return
		}
	}
	fields := m.Descriptor().Fields()
	var oneof protoreflect.OneofDescriptor
	var chosen protoreflect.FieldDescriptor // of oneof
	for i := range fields.Len() {
		fd := fields.Get(i)
		if fd.Message() == nil && fd.Kind() != protoreflect.DoubleKind {
			continue
		}
		of := fd.ContainingOneof()
		if of != nil && of != oneof {
			oneof, chosen = of, m.WhichOneof(of)
		}
		if (fd == chosen || of == nil && m.Has(fd)) && !visit(fd, m.Get(fd)) {
			return
		}
	}
}
