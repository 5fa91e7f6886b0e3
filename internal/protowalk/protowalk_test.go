package protowalk

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestNested(t *testing.T) {
	for _, test := range []struct {
		m    proto.Message
		want []protoreflect.Name
	}{
		{(*musterv1.Resource)(nil), nil},
		{&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{}}}, []protoreflect.Name{"route"}},
		{&musterv1.Route{Id: "r", Uris: []string{"/"}, Labels: map[string]string{"a": "b"}, Timeout: &musterv1.Timeout{}}, []protoreflect.Name{"labels", "timeout"}},
		{&musterv1.Upstream{Nodes: []*musterv1.Node{{}}, Retries: new(int32(1)), RetryTimeout: new(0.0)}, []protoreflect.Name{"nodes", "retry_timeout"}},
		{&musterv1.Timeout{Send: 1}, []protoreflect.Name{"send"}},
		{structpb.NewNumberValue(1), nil},
		{structpb.NewListValue(&structpb.ListValue{}), []protoreflect.Name{"list_value"}},
		{structpb.NewStructValue(&structpb.Struct{}), []protoreflect.Name{"struct_value"}},
	} {
		for _, all := range []bool{true, false} {
			var got []protoreflect.Name
			Nested(test.m.ProtoReflect(), func(fd protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
				got = append(got, fd.Name())
				return all
			})
			want := test.want
			if !all {
				want = want[:min(1, len(want))]
			}
			if !slices.Equal(got, want) {
				t.Errorf("%T %[1]v: visited %v, want %v", test.m, got, want)
			}
		}
	}
}
