package protowalk

import "google.golang.org/protobuf/encoding/protowire"

// The field numbers of google.protobuf.Any.
const (
	AnyTypeURL protowire.Number = 1
	AnyValue   protowire.Number = 2
)

// Field is one occurrence of a field in an encoded message.
type Field struct {
	Number protowire.Number
	Type   protowire.Type
	// Value is the encoded value, without the length of a [protowire.BytesType]. It is a part of the message's bytes.
	Value []byte
}

// CutField returns the first field of an encoded message and the bytes after the field. It allocates nothing.
func CutField(body []byte) (f Field, rest []byte, err error) {
	number, kind, n := protowire.ConsumeTag(body)
	if n < 0 {
		return Field{}, nil, protowire.ParseError(n)
	}
	f, body = Field{Number: number, Type: kind}, body[n:]
	if kind == protowire.BytesType {
		f.Value, n = protowire.ConsumeBytes(body)
	} else {
		n = protowire.ConsumeFieldValue(number, kind, body)
		f.Value = body[:max(0, n)]
	}
	if n < 0 {
		return Field{}, nil, protowire.ParseError(n)
	}
	return f, body[n:], nil
}
