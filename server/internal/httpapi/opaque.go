package httpapi

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/protowalk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// An xds_resource may hold types and fields that muster does not know. Files write such a message as `@type` and
// `@bytes`. protojson would fail the whole response, or omit the fields, and has no hook. So it gets a wrapper
// under a marked type URL in either direction, and its result is corrected.

// opaqueMark ends such a URL. Its random part keeps user data from imitating it.
var opaqueMark = "/" + rand.Text() + "/google.protobuf.StringValue"

// markOpaque replaces the opaque messages in m.
func markOpaque(m protoreflect.Message) {
	eachXDSResource(m, func(r *musterv1.Resource) {
		var file struct {
			Resource struct {
				Bytes *string `json:"@bytes"`
			} `json:"resource"`
		}
		if text, err := resource.EncodeObject(r); err == nil && json.Unmarshal(text, &file) == nil && file.Resource.Bytes != nil {
			raw := r.GetXdsResource()
			url := raw.GetResource().GetTypeUrl()
			raw.Resource, _ = anypb.New(wrapperspb.String(*file.Resource.Bytes)) // the text is ASCII
			raw.Resource.TypeUrl = url + opaqueMark
		}
	})
}

// unmarkOpaque corrects the compact JSON of a message that markOpaque has changed.
func unmarkOpaque(text []byte) []byte {
	return bytes.ReplaceAll(text, []byte(opaqueMark+`","value":`), []byte(`","@bytes":`))
}

// opaqueObject matches an opaque message. It cannot match within a JSON string, whose quotes are escaped.
var opaqueObject = regexp.MustCompile(`\{\s*(?:"@type"\s*:\s*"[^"]*"\s*,\s*"@bytes"|"@bytes"\s*:\s*"[^"]*"\s*,\s*"@type")\s*:\s*"[^"]*"\s*\}`)

// unmarshalOpaque is protojson.Unmarshal for JSON with opaque messages. It returns the JSON that an error refers to.
func unmarshalOpaque(text []byte, m protoreflect.Message) ([]byte, error) {
	const mark = "@bytes/google.protobuf.BytesValue" // errors quote it, so it must not be opaqueMark
	misplaced := 0
	marked := opaqueObject.ReplaceAllFunc(text, func(object []byte) []byte {
		r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_XDS_RESOURCE, fmt.Appendf(nil, `{"id":"opaque","resource":%s}`, object))
		if len(problems) > 0 {
			return object
		}
		misplaced++
		message, _ := proto.Marshal(r.GetXdsResource().GetResource()) // its URL is valid UTF-8
		return fmt.Appendf(nil, `{"@type":%q,"value":%q}`, mark, base64.StdEncoding.EncodeToString(message))
	})
	if err := protojson.Unmarshal(marked, m.Interface()); err != nil {
		return marked, err
	}
	eachXDSResource(m, func(r *musterv1.Resource) {
		var message wrapperspb.BytesValue
		if raw := r.GetXdsResource().GetResource(); raw.GetTypeUrl() == mark && raw.UnmarshalTo(&message) == nil && proto.Unmarshal(message.GetValue(), raw) == nil {
			misplaced--
		}
	})
	if misplaced != 0 {
		return text, errors.New("`@bytes` is allowed only for the whole message of an xds_resource")
	}
	return marked, nil
}

// eachXDSResource calls visit for the resources in m that are an xds_resource.
func eachXDSResource(m protoreflect.Message, visit func(*musterv1.Resource)) {
	if r, ok := m.Interface().(*musterv1.Resource); ok {
		if r.GetXdsResource() != nil {
			visit(r)
		}
		return
	}
	protowalk.Nested(m, func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil || f.IsMap(): // no map has resources
		case f.IsList():
			for i := range v.List().Len() {
				eachXDSResource(v.List().Get(i).Message(), visit)
			}
		default:
			eachXDSResource(v.Message(), visit)
		}
		return true
	})
}
