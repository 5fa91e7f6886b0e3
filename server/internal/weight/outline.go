package weight

import (
	"context"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// outlineDepth is how many levels of a request have content in its outline. That reaches the kind of a change's object.
	outlineDepth = 4
	// maxListBytes bounds what an outline keeps of a list of scalars, which can be one packed field.
	maxListBytes = 1024
	// maxOutline bounds the outline of JSON text in bytes, because it is decoded for every caller.
	maxOutline = 64 << 10
)

// Outline returns an encoded request without its deeper levels, and with only the first element of each list. That is
// cheap to decode, and has the group and the first change.
func Outline(request protoreflect.MessageDescriptor, data []byte) []byte {
	return outline(request, data, outlineDepth, map[protoreflect.FieldDescriptor]bool{})
}

// outline skips the lists that are in begun. All levels share it, because the occurrences of a message are merged.
func outline(m protoreflect.MessageDescriptor, data []byte, depth int, begun map[protoreflect.FieldDescriptor]bool) (kept []byte) {
	for f := range fields(m, data) {
		if depth == 0 {
			break
		}
		if f.known == nil || begun[f.known] {
			continue
		}
		list := f.known.Cardinality() == protoreflect.Repeated
		begun[f.known] = list
		if f.message != nil {
			kept = protowire.AppendBytes(protowire.AppendTag(kept, f.number, protowire.BytesType), outline(f.message, f.content, depth-1, begun))
		} else if !list || len(f.whole) <= maxListBytes {
			kept = append(kept, f.whole...)
		}
	}
	return kept
}

// Values counts the messages and the elements of lists and maps in an encoded request. Its JSON has at least as many values.
func Values(request protoreflect.MessageDescriptor, data []byte) uint64 {
	return countValues(request, data, protowire.DefaultRecursionLimit)
}

func countValues(m protoreflect.MessageDescriptor, data []byte, depth int) (n uint64) {
	for f := range fields(m, data) {
		switch {
		case f.known == nil:
		case f.repeated && f.message == nil && f.known.Kind() != protoreflect.StringKind && f.known.Kind() != protoreflect.BytesKind:
			n += countVarints(f.whole)
		case f.known.Cardinality() == protoreflect.Repeated, f.message != nil && m.FullName() != valueType && !m.IsMapEntry():
			n++
		}
		if f.message != nil && depth > 0 {
			n += countValues(f.message, f.content, depth-1)
		}
	}
	return n
}

// countVarints returns about how many numbers a field has, packed or not.
func countVarints(field []byte) (n uint64) {
	for _, b := range field {
		if b < 0x80 {
			n++
		}
	}
	return n
}

// TextValues estimates the values in YAML or JSON text from above, by the characters that can introduce one.
func TextValues(text string) (n uint64) {
	for _, indicator := range []string{",", "[", "{", ":", "-", "?"} {
		n += uint64(strings.Count(text, indicator))
	}
	return n
}

// OutlineJSON returns JSON text with only the first element of each array, and with its deeper containers
// emptied; nil if that is still large. It also counts the values of the whole text. It does not check the syntax.
func OutlineJSON(text []byte) (kept []byte, values uint64) {
	var open []byte // the brackets of the open containers
	var previous byte
	skipped, size := 0, 0 // skipped is the level of the container whose rest is left out, or 0
	for i := 0; i < len(text); i++ {
		start, keep := i, skipped == 0
		switch text[i] {
		case ' ', '\t', '\r', '\n':
			continue
		case '"':
			i = endOfString(text, i)
		case '{', '[':
			if open = append(open, text[i]); keep && len(open) > outlineDepth {
				skipped = len(open)
			}
		case ',':
			values++
			if keep && len(open) > 0 && open[len(open)-1] == '[' {
				skipped, keep = len(open), false
			}
		case '}', ']':
			if len(open) == skipped {
				skipped, keep = 0, true
			}
			open = open[:max(len(open)-1, 0)]
		}
		if (previous == '{' || previous == '[') && text[start] != '}' && text[start] != ']' { // a first value has no comma
			values++
		}
		previous = text[start]
		if keep {
			if size += i + 1 - start; size <= maxOutline {
				kept = append(kept, text[start:i+1]...)
			}
		}
	}
	if size > maxOutline {
		kept = nil
	}
	return kept, values + 1
}

// endOfString returns the index of the quote that ends the string at start, or else the last index.
func endOfString(text []byte, start int) int {
	i := start + 1
	for ; i < len(text) && text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return min(i, len(text)-1)
}

type outlineKey struct{}

// AsOutline marks a call whose request is only the outline of an HTTP body with some number of values. Such a call is
// refused as the whole request would be, or else succeeds without running its method.
func AsOutline(ctx context.Context, values uint64) context.Context {
	return context.WithValue(ctx, outlineKey{}, values)
}

// Outlined returns the number that was given to [AsOutline], and whether the call has that mark.
func Outlined(ctx context.Context) (values uint64, marked bool) {
	values, marked = ctx.Value(outlineKey{}).(uint64)
	return values, marked
}
