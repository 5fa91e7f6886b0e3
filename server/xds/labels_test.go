package xds

import (
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

func TestLabelsOf_RefusesInvalidLabels(t *testing.T) {
	for _, value := range []any{"region=eu", map[string]any{"region": 1}, map[string]any{"region": "eu 1"}} {
		fields, err := structpb.NewStruct(map[string]any{wire.MetadataLabels: value})
		if err != nil {
			t.Fatal(err)
		}
		if labels, err := labelsOf(&corev3.Node{Metadata: fields}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: labels %v, error %v", value, labels, err)
		}
	}
}
