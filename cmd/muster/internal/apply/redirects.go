package apply

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// lateRedirects warns of http_to_https on routes that authenticate first, once for each place. It sees only the
// files' routes, services and plugin configs.
func (s *Source) lateRedirects() (warnings resource.Problems) {
	objects := make(map[resource.Key]*musterv1.Resource, len(s.Resources))
	for _, r := range s.Resources {
		objects[resource.KeyOf(r)] = r
	}
	warned := map[resource.Key]bool{}
	for _, r := range s.Resources {
		route := r.GetRoute()
		if route == nil {
			continue
		}
		service := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}
		config := resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.GetPluginConfigId()}
		listeners := route.GetListenerIds()
		if len(listeners) == 0 {
			listeners = objects[service].GetService().GetListenerIds()
		}
		var origin resource.Key
		plugins := map[string]*structpb.Struct{}
		merge := func(key resource.Key, more map[string]*structpb.Struct) {
			maps.Copy(plugins, more)
			if more["redirect"] != nil {
				origin = key
			}
		}
		merge(service, objects[service].GetService().GetPlugins())
		merge(config, objects[config].GetPluginConfig().GetPlugins())
		merge(resource.KeyOf(r), route.GetPlugins())
		maps.DeleteFunc(plugins, func(_ string, c *structpb.Struct) bool {
			return c.GetFields()["_meta"].GetStructValue().GetFields()["disable"].GetBoolValue()
		})
		if !plugins["redirect"].GetFields()["http_to_https"].GetBoolValue() || warned[origin] || slices.Equal(listeners, []string{"https"}) {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(plugins)) {
			if catalog.PluginNamed(name).Is(catalog.Authenticates) && plugins[name].GetFields()["anonymous_consumer"] == nil {
				warned[origin] = true
				warnings = append(warnings, at(resource.Problem{
					Path: "plugins.redirect.http_to_https", Code: resource.CodeConflict, Warning: true,
					Message: name + " runs first, so only clients that send their credentials over plain HTTP are redirected",
					Hint:    "redirect in a service without authentication; see " + manual.URL("docs/traffic/https.md#redirecting-to-https"),
				}, s.places[origin], origin))
				break
			}
		}
	}
	return warnings
}
