package compile

import (
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/protowalk"
	"github.com/musterhq/muster/server/compile/plugin"
)

// shortened gives a type URL the shortest host. Protobuf reads only what follows the last slash, but without a
// host Envoy cannot print its /config_dump.
func shortened(a *anypb.Any) *anypb.Any {
	return &anypb.Any{TypeUrl: "t/" + string(a.MessageName()), Value: a.GetValue()}
}

// withShortTypes returns a copy of a chain with every type URL shortened. Type URLs are most of a chain
// that refers to the shards of API keys, and a listener must hold over 1,000 such chains.
func withShortTypes(chain []plugin.ChainFilter) []plugin.ChainFilter {
	chain = slices.Clone(chain)
	for i, f := range chain {
		chain[i].Config = shortened(f.Config) // a copy
		shortenTypes(chain[i].Config.ProtoReflect())
	}
	return chain
}

// shortenTypes shortens the type URLs in a message.
func shortenTypes(m protoreflect.Message) {
	switch v := m.Interface().(type) {
	case *anypb.Any:
		if inner, err := v.UnmarshalNew(); err == nil {
			shortenTypes(inner.ProtoReflect())
			v.TypeUrl, v.Value = shortened(v).GetTypeUrl(), marshal(inner)
		}
		return
	case *corev3.ExtensionConfigSource:
		for i, url := range v.GetTypeUrls() {
			v.TypeUrls[i] = shortened(&anypb.Any{TypeUrl: url}).GetTypeUrl()
		}
	}
	protowalk.Nested(m, func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil || (f.IsMap() && f.MapValue().Message() == nil):
		case f.IsMap():
			for _, member := range v.Map().Range {
				shortenTypes(member.Message())
			}
		case f.IsList():
			for i := range v.List().Len() {
				shortenTypes(v.List().Get(i).Message())
			}
		default:
			shortenTypes(v.Message())
		}
		return true
	})
}
