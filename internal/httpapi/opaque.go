package httpapi

import (
	"bytes"
	"crypto/rand"
	"encoding/json"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/protowalk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// An xds_resource may hold types and fields that muster does not know. Files write such a message as `@type` and
// `@bytes`. protojson would fail the whole response, or omit the fields, and has no hook. So it gets a StringValue
// under a marked type URL, and its output is corrected.

// opaqueMark ends such a URL. Its random part keeps user data from imitating it.
var opaqueMark = "/" + rand.Text() + "/google.protobuf.StringValue"

// markOpaque replaces the opaque messages in m.
func markOpaque(m protoreflect.Message) {
	if r, ok := m.Interface().(*musterv1.Resource); ok {
		if raw := r.GetXdsResource(); raw != nil {
			var file struct {
				Resource struct {
					Bytes *string `json:"@bytes"`
				} `json:"resource"`
			}
			if text, err := resource.EncodeObject(r); err == nil && json.Unmarshal(text, &file) == nil && file.Resource.Bytes != nil {
				url := raw.GetResource().GetTypeUrl()
				raw.Resource, _ = anypb.New(wrapperspb.String(*file.Resource.Bytes)) // the text is ASCII
				raw.Resource.TypeUrl = url + opaqueMark
			}
		}
		return
	}
	protowalk.Nested(m, func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil || f.IsMap(): // no map has resources
		case f.IsList():
			for i := range v.List().Len() {
				markOpaque(v.List().Get(i).Message())
			}
		default:
			markOpaque(v.Message())
		}
		return true
	})
}

// unmarkOpaque corrects the compact JSON of a message that markOpaque has changed.
func unmarkOpaque(text []byte) []byte {
	return bytes.ReplaceAll(text, []byte(opaqueMark+`","value":`), []byte(`","@bytes":`))
}
