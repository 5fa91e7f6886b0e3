package upgrade

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// quotasByAddress finds the limit-count of a consumer or consumer group that gave each address the whole count.
func quotasByAddress(r *musterv1.Resource) (found []omission) {
	if r.GetConsumer() == nil && r.GetConsumerGroup() == nil {
		return nil
	}
	for name, config := range pluginsOf(r) {
		if (plugin.Configured{Name: name, Config: config}).CountsByConsumer() {
			found = append(found, omission{
				path: "plugins.limit-count.key", effect: "counts the requests of a consumer together, from whichever address they come",
				remedy: "Add key: consumer_name, or key: remote_addr to give each address the whole count.",
			})
		}
	}
	return found
}

// ofSlashes returns the changes of paths with escaped or repeated slashes in a view. compiled may be nil.
func ofSlashes(v state.View, compiled *compile.Compiled) (changes Changes) {
	var keep *bool
	if e, found := v.Get(resource.SettingsKey()); found {
		keep = e.Resource.GetSettings().KeepEscapedSlashes
	}
	if keep != nil && !*keep {
		return nil
	}
	if keep == nil {
		for range v.All(musterv1.Kind_KIND_ROUTE) {
			return append(ofRawHosts(v), &musterv1.UpgradeChange{
				Object: resource.SettingsKey().Proto(), Reason: "keep_escaped_slashes is left out",
				Effect: "forwards %2F, %5C and // in paths as they were sent, refuses ambiguous paths, and on Envoy redirects some to the merged path",
				Remedy: "Add keep_escaped_slashes: true to the group's settings, or false to turn each into one slash.",
			})
		}
		return ofRawHosts(v)
	}
	if compiled == nil {
		compiled, _, _ = compile.Full(v)
	}
	for _, route := range compiled.NormalizingRoutes() {
		changes = append(changes, &musterv1.UpgradeChange{
			Object: route.Proto(), Reason: "its rewrite needs the normalized path", Effect: "responds with 400 to paths with escaped or repeated slashes",
			Remedy: "Rewrite only the route's prefix, or set keep_escaped_slashes: false; or accept the change.",
		})
	}
	return changes
}

// ofRawHosts returns a change for each raw virtual host. Its routes have no marks by which readings could be compared.
func ofRawHosts(v state.View) (changes Changes) {
	for e := range v.All(musterv1.Kind_KIND_XDS_RESOURCE) {
		if e.Resource.GetXdsResource().GetResource().GetTypeUrl() == wire.VirtualHostType {
			changes = append(changes, &musterv1.UpgradeChange{
				Object: e.Key.Proto(), Reason: "keep_escaped_slashes is left out of the settings", Effect: "responds with 400 to paths with escaped or repeated slashes",
				Remedy: "Add keep_escaped_slashes: false to the group's settings, or accept the change.",
			})
		}
	}
	return changes
}
