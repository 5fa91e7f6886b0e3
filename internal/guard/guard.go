package guard

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Set has the enabled guards of an object: plugins with their configurations, and fields with nil.
type Set map[string]*structpb.Struct

// Of returns the guards of an object, which may be nil. A route inherits those of its service and plugin config, which
// get returns, but not those of the global rules. All code counts as a guard; a custom plugin does if get, which may be nil
// for other objects than routes, returns it.
func Of(r *musterv1.Resource, get func(resource.Key) *musterv1.Resource) Set {
	s := Set{}
	inherit := func(kind musterv1.Kind, id string) {
		if id != "" {
			s.addOwn(get(resource.Key{Kind: kind, ID: id}), get)
		}
	}
	inherit(musterv1.Kind_KIND_SERVICE, r.GetRoute().GetServiceId()+r.GetStreamRoute().GetServiceId())
	inherit(musterv1.Kind_KIND_PLUGIN_CONFIG, r.GetRoute().GetPluginConfigId())
	s.addOwn(r, get)
	return s
}

// IPRestriction is the only guard that can be in the global rules of several owners.
const IPRestriction = "ip-restriction"

// Global returns the guards of global rules that stand in for those of routes. An owner's ip-restriction does not: it applies
// beside the lists of others, and no route may depend on its content, or that route could block a ban.
func Global(rules []*musterv1.Resource, get func(resource.Key) *musterv1.Resource) Set {
	all := Set{}
	for _, r := range rules {
		own := Of(r, get)
		if owner.Of(r) != "" {
			delete(own, IPRestriction)
		}
		all.Add(own)
	}
	return all
}

// Add adds guards that apply beside those of the set. Of two configurations of a plugin, one with an allow list stays.
func (s Set) Add(other Set) {
	for name, config := range other {
		if !dropsAllowList(s[name], config) {
			s[name] = config
		}
	}
}

func (s Set) addOwn(r *musterv1.Resource, get func(resource.Key) *musterv1.Resource) {
	route, service, stream := r.GetRoute(), r.GetService(), r.GetStreamRoute()
	hosts := slices.Concat(route.GetHosts(), service.GetHosts())
	if slices.Contains(hosts, "*") {
		delete(s, "hosts") // those of the service
	}
	for _, field := range []struct {
		name string
		set  bool
	}{
		{"hosts", len(hosts) > 0 && !slices.Contains(hosts, "*")},
		{"listener_ids", len(route.GetListenerIds())+len(service.GetListenerIds()) > 0},
		{"remote_addrs", len(route.GetRemoteAddrs()) > 0},
		{"remote_addr", stream.GetRemoteAddr() != ""},
		{"client.ca", r.GetSsl().GetClient().GetCa() != ""},
	} {
		if field.set {
			s[field.name] = nil
		}
	}
	consumer := r.GetConsumer()
	for _, plugins := range []map[string]*structpb.Struct{
		route.GetPlugins(), service.GetPlugins(), stream.GetPlugins(), r.GetPluginConfig().GetPlugins(),
		r.GetGlobalRule().GetPlugins(), r.GetConsumerGroup().GetPlugins(), consumer.GetPlugins(),
	} {
		for name, config := range plugins {
			custom := get != nil && resource.IsCustomName(name) && get(resource.CustomPluginKey(name)) != nil
			switch {
			case !isGuard(name) && !custom, consumer != nil && catalog.PluginNamed(name).Is(catalog.Credential):
			case config.GetFields()["_meta"].GetStructValue().GetFields()["disable"].GetBoolValue():
				delete(s, name)
			default:
				s[name] = config
			}
		}
	}
}

// isGuard reports whether a plugin decides who gets in. The two exceptions check only the form of a request.
func isGuard(name string) bool {
	return catalog.PluginNamed(name).Is(catalog.Guard) && name != "degraphql" && name != "request-validation"
}

// Plugins returns the set without its fields.
func (s Set) Plugins() Set {
	plugins := maps.Clone(s)
	maps.DeleteFunc(plugins, func(_ string, config *structpb.Struct) bool { return config == nil })
	return plugins
}

// Equal reports whether two sets have the same guards with the same configurations.
func (s Set) Equal(other Set) bool {
	return maps.EqualFunc(s, other, func(a, b *structpb.Struct) bool { return a == b || proto.Equal(a, b) })
}

// Without names the guards that none of the other sets has, sorted. A multi-auth stands in for the plugins that it
// lists, but a deny list not for an allow list, nor inline code for more functions or another phase.
func (s Set) Without(others ...Set) (names []string) {
	for name, config := range s {
		switch {
		case !slices.ContainsFunc(others, func(other Set) bool { return other.Uses(name) }):
			names = append(names, name)
		case !slices.ContainsFunc(others, func(other Set) bool { return !dropsAllowList(config, other[name]) }):
			names = append(names, allowListOf+name)
		case resource.IsInlineCode(name) && !slices.ContainsFunc(others, func(other Set) bool { return keepsFunctions(config, other[name]) }):
			names = append(names, "a function of "+name+" in the phase "+phaseOf(config))
		}
	}
	slices.Sort(names)
	return names
}

func phaseOf(inline *structpb.Struct) string {
	return cmp.Or(inline.GetFields()["phase"].GetStringValue(), "access")
}

// keepsFunctions reports whether the second configuration of inline code has as many functions as the first, in the same phase.
func keepsFunctions(from, to *structpb.Struct) bool {
	count := func(inline *structpb.Struct) int {
		return len(inline.GetFields()["functions"].GetListValue().GetValues())
	}
	return phaseOf(from) == phaseOf(to) && count(to) >= count(from)
}

// NotIn names the guards that another set lacks or configures differently, sorted. It names all if that set has other code, which
// could give a request the credentials that the guards ask for.
func (s Set) NotIn(other Set) []string {
	for name, config := range other {
		if (resource.IsInlineCode(name) || resource.IsCustomName(name)) && config != nil && !proto.Equal(s[name], config) {
			return slices.Sorted(maps.Keys(s))
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool {
		config, found := other[name]
		return found && proto.Equal(s[name], config)
	})
}

const allowListOf = "the allow list of "

// hasAllowList reports whether a plugin refuses everybody whom it does not list. APISIX has two names for that field.
func hasAllowList(config *structpb.Struct) bool {
	return config.GetFields()["whitelist"] != nil || config.GetFields()["allowlist"] != nil
}

// dropsAllowList reports whether only the first of two configurations of a plugin has an allow list.
func dropsAllowList(from, to *structpb.Struct) bool { return hasAllowList(from) && !hasAllowList(to) }

// Uses reports whether the set has a guard, by itself or in its multi-auth.
func (s Set) Uses(name string) bool { return s.holder(name) != "" }

// holder returns the name under which the set has a guard, "" if it has none.
func (s Set) holder(name string) string {
	if _, has := s[name]; has {
		return name
	}
	if slices.ContainsFunc(alternatives(s[multiAuth]), func(v *structpb.Value) bool { return v.GetStructValue().GetFields()[name] != nil }) {
		return multiAuth
	}
	return ""
}

const multiAuth = "multi-auth"

func alternatives(config *structpb.Struct) []*structpb.Value {
	return config.GetFields()["auth_plugins"].GetListValue().GetValues()
}

// AvoidedBy names the plugins and allow lists that requests avoid on a route with other guards, sorted. A plugin that the
// route has counts unless it is optional there and not in the set. One of the global rules must be configured alike, except for
// authentication.
func (s Set) AvoidedBy(route, global Set) (names []string) {
	for name, config := range s {
		enforces := func(other Set) bool {
			holder := other.holder(name)
			return holder != "" && (!optional(other[holder]) || optional(config))
		}
		switch {
		case enforces(global) && (catalog.PluginNamed(name).Is(catalog.Credential) || proto.Equal(global[name], config)):
		case !enforces(route):
			names = append(names, name)
		case dropsAllowList(config, route[name]):
			names = append(names, allowListOf+name)
		}
	}
	slices.Sort(names)
	return names
}

// Like reports whether [Set.AvoidedBy] cannot tell two sets apart.
func (s Set) Like(other Set) bool {
	return maps.EqualFunc(s, other, func(a, b *structpb.Struct) bool {
		return optional(a) == optional(b) && hasAllowList(a) == hasAllowList(b)
	})
}

// optional reports whether a client can pass a plugin without meeting its demands.
func optional(config *structpb.Struct) bool {
	for _, alternative := range alternatives(config) {
		for _, own := range alternative.GetStructValue().GetFields() {
			if optional(own.GetStructValue()) {
				return true
			}
		}
	}
	fields := config.GetFields()
	return len(fields["_meta"].GetStructValue().GetFields()["filter"].GetListValue().GetValues()) > 0 ||
		fields["anonymous_consumer"] != nil || fields["unauth_action"].GetStringValue() == "pass"
}
