package upgrade

import (
	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// unreadableVariables finds the plugins with a ${...} that was taken for text, and is now refused.
func unreadableVariables(r *musterv1.Resource) (found []omission) {
	for name, config := range pluginsOf(r) {
		for _, fault := range plugin.Set().BraceFaults(name, placeOf(r), config) {
			cause := "its " + name + " has a ${...} that is no supported variable"
			effect := invalidBecause(r, cause)
			switch {
			case catalog.PluginNamed(name).Is(catalog.Optional):
				effect = "is served without a plugin, because " + cause
			case r.GetConsumer() != nil, r.GetConsumerGroup() != nil:
				effect = "admits no requests, because " + cause
			}
			found = append(found, omission{
				path: "plugins." + name + "." + fault.Path, reason: "is no longer taken for text", effect: effect,
				remedy: "Write a supported variable as ${name}, without a default, or remove the ${.",
			})
		}
	}
	return found
}

// placeOf returns where the plugins of [pluginsOf] stand. Those of a plugin config stand on routes.
func placeOf(r *musterv1.Resource) resource.Where {
	switch r.GetKind().(type) {
	case *musterv1.Resource_Service:
		return resource.WhereService
	case *musterv1.Resource_GlobalRule:
		return resource.WhereGlobalRule
	case *musterv1.Resource_Consumer:
		return resource.WhereConsumer
	case *musterv1.Resource_ConsumerGroup:
		return resource.WhereConsumerGroup
	}
	return resource.WhereRoute
}
