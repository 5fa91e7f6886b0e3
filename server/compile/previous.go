package compile

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// The data planes of release 0.7 need markers, and its servers compile other forms for groups that have not been raised.
// Relays and Envoys still have those forms during the upgrade.
const _ = uint(8 - release.Current)

// markerSecrets returns the empty secrets without which a gateway of 0.7 accepts CBC ciphers and counts local limits in token buckets.
func markerSecrets() []Resource {
	return []Resource{emptySecret(wire.AEADCiphers), emptySecret(wire.FixedWindows)}
}

// withRules returns the configuration of a query with the rules without which a data plane of 0.7 keeps the nodes of an empty service,
// and follows Eureka's overriddenStatus. It lacks the mark of pluginconfig.Encode, as in 0.7.
func withRules(config assignment.Config) []byte {
	config.Rules = discovery.RulesOf(config.Type)
	text, _ := json.Marshal(config) // it has only strings, numbers and booleans
	return text
}

// NormalizingRoutes returns the routes that refuse a path with readings because of their rewrite. Release 0.7 normalizes the path.
func (c *Compiled) NormalizingRoutes() (routes []resource.Key) {
	c.routes.Root().Walk(func(_ []byte, r placedRoute) bool {
		if i := slices.IndexFunc(r.placements, func(p *placement) bool { return bytes.Contains(p.body, []byte(wire.NormalizingMark)) }); i >= 0 {
			routes = append(routes, r.placements[i].route)
		}
		return false
	})
	return routes
}

// oldScriptsMark is among the headers that a route configuration removes if it has old scripts, and Envoys can run it with the current ones.
const oldScriptsMark = wire.PrivateHeaderPrefix + "level-3-scripts"

// RouteConfigurationForEnvoy returns a route configuration with the current scripts in place of the old ones,
// and whether it differs from body.
func RouteConfigurationForEnvoy(body []byte) ([]byte, bool) {
	config := &routev3.RouteConfiguration{}
	if proto.Unmarshal(body, config) != nil || !slices.Contains(config.GetRequestHeadersToRemove(), oldScriptsMark) {
		return body, false
	}
	plugin.UseCurrentScripts(config.GetTypedPerFilterConfig())
	return marshal(config), true
}

// UnshardedLimits returns the extension configs that hold all limits of the given bodies. An Envoy counts in them
// on the filter chains that it drains after its group has been raised. Bodies of other filters are ignored.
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
