package admin

import (
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// addressFixes are those for the client's address, and for forward-auth, which passes it on.
func addressFixes() []fix {
	return []fix{{
		feature: level.AddressesWithPorts, compiled: true,
		field: func(r *musterv1.Resource) string {
			if r.GetSettings().GetTrustedProxies() != nil {
				return "trusted_proxies"
			}
			return pluginWith(r, "real-ip", "source")
		},
		fault: "a client whose address the proxy reports with a port is taken for the proxy",
	}, {
		feature: level.ClearedAuthHeaders,
		field:   func(r *musterv1.Resource) string { return pluginWith(r, "forward-auth", "upstream_headers") },
		fault:   "a client's own header can reach the upstream in another spelling, or while allow_degradation applies",
	}, {
		feature: level.StrictDegradation,
		field:   func(r *musterv1.Resource) string { return pluginWith(r, "forward-auth", "allow_degradation") },
		fault:   "a rejection with a body above 1 MiB, or a client that closes its side of the connection, is taken for an outage, and the request passes",
	}}
}

// pluginWith returns the path of a plugin's field if the object sets it to anything but false, or "".
// An empty field stands for the plugin itself.
func pluginWith(r *musterv1.Resource, plugin, field string) string {
	for _, plugins := range [...]map[string]*structpb.Struct{
		r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins(), r.GetGlobalRule().GetPlugins(),
	} {
		if field == "" && plugins[plugin] != nil {
			return "plugins." + plugin
		}
		if v := plugins[plugin].GetFields()[field]; v != nil && v.AsInterface() != false {
			return "plugins." + plugin + "." + field
		}
	}
	return ""
}
