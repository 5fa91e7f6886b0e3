package compile

import (
	"maps"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/server/compile/plugin"
)

// UnshardedLimits returns the extension configs that hold all limits of the given bodies. An Envoy counts in them
// on the filter chains that it drains after a group's level has changed. Bodies of other filters are ignored.
func UnshardedLimits(bodies [][]byte) []Resource {
	var configs []*anypb.Any
	for _, body := range bodies {
		if filter := (&corev3.TypedExtensionConfig{}); proto.Unmarshal(body, filter) == nil {
			configs = append(configs, filter.GetTypedConfig())
		}
	}
	var out []Resource
	filters := plugin.UnshardedLimits(configs)
	for _, name := range slices.Sorted(maps.Keys(filters)) {
		out = append(out, extension(name, filters[name], nil))
	}
	return out
}
