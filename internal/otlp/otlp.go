package otlp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	resourcev1 "go.opentelemetry.io/proto/otlp/resource/v1"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Source is the encoded origin of records or spans. It is comparable.
type Source struct{ resource, scope string }

// NewSource returns a source with the attributes of a resource, and the name of a scope, which may be empty.
func NewSource[V any](resource map[string]V, scope string) Source {
	s := Source{resource: string(appendMessage(nil, 1, &resourcev1.Resource{Attributes: Attributes(resource)}))}
	if scope != "" {
		s.scope = string(appendMessage(nil, 1, &commonv1.InstrumentationScope{Name: scope}))
	}
	return s
}

// Append adds a LogRecord or a Span to the items of an Export. An item with a string that is not UTF-8
// is left out; Value and Attribute return none.
func Append(items []byte, item proto.Message) []byte { return appendMessage(items, 2, item) }

// Rejected is the error of an Export of which the collector accepted only a part. It is final.
type Rejected struct {
	Items  int64
	reason string
}

func (r *Rejected) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("the collector rejected %d items: %s", r.Items, r.reason), ": ")
}

// Export sends items of one kind. The error is a *Rejected, or one of Target.Post.
func Export(ctx context.Context, to Target, from Source, items []byte) error {
	body := appendField(nil, 1, appendField([]byte(from.resource), 2, append([]byte(from.scope), items...)))
	response, err := to.Post(ctx, "application/x-protobuf", body)
	if err != nil {
		return err
	}
	// partial_success and its count are the first fields of their messages, so wrappers decode them.
	var partial wrapperspb.BytesValue
	var count wrapperspb.Int64Value
	if proto.Unmarshal(response, &partial) != nil || proto.Unmarshal(partial.GetValue(), &count) != nil || count.GetValue() <= 0 {
		return nil
	}
	rest := count.ProtoReflect().GetUnknown()
	message, _ := protowire.ConsumeBytes(rest[min(len(rest), protowire.SizeTag(2)):]) // error_message, if any
	return &Rejected{Items: count.GetValue(), reason: to.Reason(message, body)}
}

// ExportSplitting is Export for a sender that does not split batches itself. If the collector refuses the items for good,
// and one of them may be the cause, it sends their halves, and so on down to single items. The error is then nil, a *Rejected, or
// the first one that a retry could cure; the collector may have some of the items even so.
func ExportSplitting(ctx context.Context, to Target, from Source, items []byte) error {
	err := Export(ctx, to, from, items)
	response, responded := errors.AsType[*Error](err)
	if !responded || !response.Final() || !response.Divisible() {
		return err
	}
	middle, count := halve(items)
	if count < 2 {
		return &Rejected{Items: int64(count), reason: response.Error()}
	}
	all := &Rejected{}
	for _, half := range [][]byte{items[:middle], items[middle:]} {
		err := ExportSplitting(ctx, to, from, half)
		if rejected, is := errors.AsType[*Rejected](err); is {
			all.Items, all.reason = all.Items+rejected.Items, rejected.reason
		} else if err != nil {
			return err
		}
	}
	if all.Items == 0 {
		return nil
	}
	return all
}

// halve returns where the second half of the items begins, and their number.
func halve(items []byte) (middle, count int) {
	starts := []int{0}
	for at := 0; at < len(items); starts = append(starts, at) {
		_, _, n := protowire.ConsumeField(items[at:])
		if n < 0 {
			break
		}
		at += n
	}
	count = len(starts) - 1
	return starts[count/2], count
}

func appendMessage(b []byte, number protowire.Number, m proto.Message) []byte {
	encoded, err := proto.Marshal(m)
	if err != nil {
		return b
	}
	return appendField(b, number, encoded)
}

func appendField(b []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), value)
}

// Attributes converts fields, sorted by name.
func Attributes[V any](fields map[string]V) []*commonv1.KeyValue {
	var out []*commonv1.KeyValue
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		out = append(out, Attribute(name, fields[name]))
	}
	return out
}

// Attribute converts one field.
func Attribute(name string, value any) *commonv1.KeyValue {
	return &commonv1.KeyValue{Key: name, Value: Value(value)}
}

// Value converts what encoding/json decodes with UseNumber. It replaces invalid UTF-8.
func Value(value any) *commonv1.AnyValue {
	out := &commonv1.AnyValue{}
	switch value := value.(type) {
	case string:
		out.Value = &commonv1.AnyValue_StringValue{StringValue: strings.ToValidUTF8(value, "\uFFFD")}
	case bool:
		out.Value = &commonv1.AnyValue_BoolValue{BoolValue: value}
	case json.Number:
		if n, err := value.Int64(); err == nil {
			out.Value = &commonv1.AnyValue_IntValue{IntValue: n}
		} else if f, err := value.Float64(); err == nil {
			out.Value = &commonv1.AnyValue_DoubleValue{DoubleValue: f}
		}
	case []any:
		list := &commonv1.ArrayValue{}
		for _, item := range value {
			list.Values = append(list.Values, Value(item))
		}
		out.Value = &commonv1.AnyValue_ArrayValue{ArrayValue: list}
	case map[string]any:
		out.Value = &commonv1.AnyValue_KvlistValue{KvlistValue: &commonv1.KeyValueList{Values: Attributes(value)}}
	}
	return out
}
