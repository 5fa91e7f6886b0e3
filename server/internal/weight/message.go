package weight

import (
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	changeType   = "muster.v1.Change"
	diffType     = "muster.v1.ResourceChange"
	resourceType = "muster.v1.Resource"
	valueType    = "google.protobuf.Value"
	commitType   = "muster.v1.CommitRequest"
)

// HasObjects reports whether requests of a type can hold objects.
func HasObjects(request protoreflect.MessageDescriptor) bool {
	for i := range request.Fields().Len() {
		if m := request.Fields().Get(i).Message(); m != nil && (holdsObject(m) || m.FullName() == commitType) {
			return true
		}
	}
	return false
}

func holdsObject(m protoreflect.MessageDescriptor) bool {
	return m.FullName() == changeType || m.FullName() == diffType
}

// OfMessage weighs an encoded request. It ignores what follows malformed bytes, where decoding stops too.
func OfMessage(request protoreflect.MessageDescriptor, data []byte) Weight {
	return weigh(request, data, protowire.DefaultRecursionLimit)
}

func weigh(m protoreflect.MessageDescriptor, data []byte, depth int) (w Weight) {
	switch m.FullName() {
	case valueType:
		w.CompiledBytes = FreeValue
	case "google.protobuf.Struct", "google.protobuf.ListValue", "google.protobuf.Struct.FieldsEntry":
		// Their values include them.
	case resourceType:
		w = Weight{Objects: 1, Bytes: uint64(len(data)), CompiledBytes: uint64(len(data))}
	default:
		w.CompiledBytes = typedValue
	}
	for f := range fields(m, data) {
		if f.message != nil && depth > 0 {
			w = w.Plus(weigh(f.message, f.content, depth-1))
		} else if f.repeated {
			w.CompiledBytes += typedValue
		}
	}
	if m.FullName() == diffType {
		return w.half()
	}
	return w
}

// WithoutObjects returns the single scalar fields of an encoded request, such as its group, and those of its part.
func WithoutObjects(request protoreflect.MessageDescriptor, data []byte) (rest []byte) {
	for f := range fields(request, data) {
		switch {
		case f.repeated:
		case f.message == nil:
			rest = append(rest, f.whole...)
		case f.message.FullName() == commitType:
			rest = protowire.AppendBytes(protowire.AppendTag(rest, f.number, protowire.BytesType), WithoutObjects(f.message, f.content))
		}
	}
	return rest
}

// field is one encoded field.
type field struct {
	number   protowire.Number
	known    protoreflect.FieldDescriptor // nil for an unknown field
	whole    []byte
	repeated bool
	// message is the type of content; nil for a field that is no message.
	message protoreflect.MessageDescriptor
	content []byte
}

func fields(m protoreflect.MessageDescriptor, data []byte) iter.Seq[field] {
	return func(yield func(field) bool) {
		for len(data) > 0 {
			number, kind, size := protowire.ConsumeField(data)
			if size < 0 {
				return
			}
			known := m.Fields().ByNumber(number)
			f := field{number: number, known: known, whole: data[:size], repeated: known != nil && known.IsList()}
			if known != nil && known.Message() != nil && kind == protowire.BytesType {
				_, _, tag := protowire.ConsumeTag(data)
				f.message = known.Message()
				f.content, _ = protowire.ConsumeBytes(data[tag:])
			}
			data = data[size:]
			if !yield(f) {
				return
			}
		}
	}
}
