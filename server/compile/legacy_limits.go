package compile

import (
	"maps"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/server/compile/plugin"
)

// UnshardedLimits returns the extension configs by which filter chains without shards count the limits that
// the given shards hold. Envoy needs them while it drains such chains after a group's level was raised.
// Bodies that are not shards are ignored.
func UnshardedLimits(shards [][]byte) []Resource {
	var configs []*anypb.Any
	for _, body := range shards {
		if shard := (&corev3.TypedExtensionConfig{}); proto.Unmarshal(body, shard) == nil {
			configs = append(configs, shard.GetTypedConfig())
		}
	}
	var out []Resource
	filters := plugin.UnshardedLimits(configs)
	for _, name := range slices.Sorted(maps.Keys(filters)) {
		out = append(out, extension(name, filters[name], nil))
	}
	return out
}
