package closed

import (
	"maps"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Shared returns a copy of a valid HTTP service, plugin config, consumer or consumer group that closes
// whatever uses it: routes respond with 503, and consumers get 403. It returns nil for other objects.
//
// It is for a stored object whose new version is invalid, when its users cannot be replaced.
func Shared(r *musterv1.Resource) *musterv1.Resource {
	out := proto.CloneOf(r)
	switch kind := out.GetKind().(type) {
	case *musterv1.Resource_Service:
		if kind.Service.GetType() == "stream" {
			return nil
		}
		kind.Service.Plugins = with(kind.Service.GetPlugins(), Plugin, Config("its service is invalid"))
	case *musterv1.Resource_PluginConfig:
		kind.PluginConfig.Plugins = with(kind.PluginConfig.GetPlugins(), Plugin, Config("its plugin config is invalid"))
	case *musterv1.Resource_Consumer:
		kind.Consumer.Plugins = with(kind.Consumer.GetPlugins(), "ip-restriction", NoAddress())
	case *musterv1.Resource_ConsumerGroup:
		// A consumer's own plugin replaces the group's of the same name, so there are two.
		plugins := with(kind.ConsumerGroup.GetPlugins(), "ip-restriction", NoAddress())
		kind.ConsumerGroup.Plugins = with(plugins, "consumer-restriction", list("whitelist", resource.GeneratedID(marker)))
	default:
		return nil
	}
	return out
}

// Escapes reports whether a route or consumer stays open although it uses a result of [Shared], because its own
// plugins replace those that close it. config is the route's plugin config, or nil.
func Escapes(user, config *musterv1.Resource) bool {
	for _, plugins := range []map[string]*structpb.Struct{user.GetRoute().GetPlugins(), config.GetPluginConfig().GetPlugins()} {
		if plugins[Plugin] != nil {
			return !Is(plugins)
		}
	}
	own := user.GetConsumer().GetPlugins()
	return own["consumer-restriction"] != nil && own["ip-restriction"] != nil && !proto.Equal(own["ip-restriction"], NoAddress())
}

func with(plugins map[string]*structpb.Struct, name string, config *structpb.Struct) map[string]*structpb.Struct {
	out := map[string]*structpb.Struct{}
	maps.Copy(out, plugins)
	out[name] = config
	return out
}

// NoAddress returns an ip-restriction that admits nobody, for objects that cannot have [Plugin].
func NoAddress() *structpb.Struct { return list("blacklist", "0.0.0.0/0", "::/0") }

// list returns a configuration with one field, a list of strings.
func list(field string, items ...string) *structpb.Struct {
	values := &structpb.ListValue{}
	for _, item := range items {
		values.Values = append(values.Values, structpb.NewStringValue(item))
	}
	return &structpb.Struct{Fields: map[string]*structpb.Value{field: structpb.NewListValue(values)}}
}
