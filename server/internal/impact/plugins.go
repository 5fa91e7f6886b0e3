package impact

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// The fields that restrict access, which a pluginSet has like plugins.
const addressField, listenerField, clientField = "remote_addrs", "listener_ids", "client.ca"

// pluginSet has the configurations of enabled plugins, by name.
type pluginSet map[string]*structpb.Struct

// pluginsOf returns the plugins of an entry, which may be nil. A route has those of its service and plugin config too.
func pluginsOf(view state.View, e *state.Entry) pluginSet {
	set, route := pluginSet{}, resourceOf(e).GetRoute()
	service, _ := view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()})
	shared, _ := view.Get(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.GetPluginConfigId()})
	for _, holder := range []*state.Entry{service, shared, e} {
		if holder == nil {
			continue
		}
		r := holder.Served()
		for _, plugins := range []pluginSet{
			r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins(), r.GetGlobalRule().GetPlugins(), r.GetConsumerGroup().GetPlugins(),
		} {
			for name, config := range plugins {
				set[name] = cmp.Or(config, &structpb.Struct{})
			}
		}
		set.addField(addressField, r.GetRoute().GetRemoteAddrs()...)
		set.addField(listenerField, slices.Concat(r.GetRoute().GetListenerIds(), r.GetService().GetListenerIds())...)
		if client := r.GetSsl().GetClient(); client != nil {
			set.addField(clientField, prototext.Format(client))
		}
	}
	maps.DeleteFunc(set, func(_ string, config *structpb.Struct) bool {
		return config.GetFields()["_meta"].GetStructValue().GetFields()["disable"].GetBoolValue()
	})
	return set
}

func (s pluginSet) addField(name string, values ...string) {
	if len(values) > 0 {
		s[name] = &structpb.Struct{Fields: map[string]*structpb.Value{}}
	}
	for _, value := range values {
		s[name].Fields[value] = structpb.NewNullValue()
	}
}

func globalPlugins(view state.View) pluginSet {
	all := pluginSet{}
	for e := range view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		maps.Copy(all, pluginsOf(view, e))
	}
	return all
}

// pluginChange is the configuration of a plugin before and after; nil where it does not run.
type pluginChange struct {
	name          string
	code          bool // inline, or a custom plugin
	before, after *structpb.Struct
}

// differences returns the plugins that differ between two sets, by name. One that the global rules have in the same
// form still runs.
func (k *classifier) differences(before, after pluginSet) (changes []pluginChange) {
	names := slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))))
	for _, name := range slices.Compact(names) {
		if moved := after[name] == nil && proto.Equal(before[name], k.global[name]); !moved && !proto.Equal(before[name], after[name]) {
			custom := resource.CustomPluginKey(name)
			code := resource.IsInlineCode(name) || get(k.Before, custom) != nil || get(k.After, custom) != nil
			changes = append(changes, pluginChange{name, code, before[name], after[name]})
		}
	}
	return changes
}

// pluginsOnRequests returns what differs for the requests that a changed route has, takes from others or leaves to
// them. The gates follow requests that it leaves, so only their guards count.
func (k *classifier) pluginsOnRequests(route state.Change) (changes []pluginChange) {
	before, after := pluginsOf(k.Before, route.Before), pluginsOf(k.After, route.After)
	if route.Before != nil && route.After != nil {
		changes = k.differences(before, after)
	}
	for _, taken := range k.moved.takes[route.Key] {
		changes = append(changes, k.differences(pluginsOf(k.Before, taken), after)...)
	}
	for _, heir := range k.moved.leaves[route.Key] {
		changes = append(changes, slices.DeleteFunc(k.differences(before, pluginsOf(k.After, heir)), func(p pluginChange) bool {
			return p.before == nil || !p.row().Is(catalog.Guard)
		})...)
	}
	return changes
}

// overridden returns the plugins of routes that a consumer group's new ones replace for its consumers.
func (k *classifier) overridden(ofGroup []pluginChange) (changes []pluginChange) {
	for _, p := range ofGroup {
		if p.before != nil || !p.row().Is(catalog.Unnoticed) {
			continue
		}
		for route := range k.After.All(musterv1.Kind_KIND_ROUTE) {
			if p.before = pluginsOf(k.After, route)[p.name]; p.before != nil && !proto.Equal(p.before, p.after) {
				changes = append(changes, p)
			}
		}
	}
	return changes
}

// row returns the plugin's row of the catalog. A field that restricts access is like a guard that calls no service, and
// a custom plugin like inline code.
func (p pluginChange) row() catalog.Plugin {
	if slices.Contains([]string{addressField, listenerField, clientField}, p.name) {
		return catalog.Plugin{Traits: catalog.Guard | catalog.Unnoticed}
	}
	if p.code {
		return catalog.PluginNamed("serverless-pre-function")
	}
	return catalog.PluginNamed(p.name)
}

// unmeasured says why nothing would show that the change fails, or returns "".
func (p pluginChange) unmeasured() string {
	row := p.row()
	switch {
	case !row.Is(catalog.Measured|catalog.Reported|catalog.Unnoticed) || p.after.GetFields()["sock_type"].GetStringValue() == "udp":
		return "nothing shows whether " + p.name + " works"
	case (!row.Is(catalog.Unnoticed) && (!p.code || p.after != nil)) || p.before == nil:
		return ""
	case p.after == nil:
		return "no request shows whether " + p.name + " is missed"
	case p.calls() && p.keepsItsJob(), !row.Is(catalog.Guard) && onlyGrows(p.before, p.after), p.onlyDeniesMore():
		return ""
	}
	return "no request shows whether " + p.name + " still does its job"
}

// calls reports whether the plugin calls a service after the change, which a limit does only with a shared policy.
func (p pluginChange) calls() bool {
	row, policy := p.row(), p.after.GetFields()["policy"].GetStringValue()
	localLimit := row.Is(catalog.Limits) && (policy == "" || policy == "local")
	return p.after != nil && row.Is(catalog.Reported) && !localLimit
}

func (p pluginChange) batchTime() time.Duration { return plugin.Set().BatchTime(p.name, p.after) }

// keepsItsJob reports whether only the address of the plugin's service, its credentials or its delivery fields differ.
func (p pluginChange) keepsItsJob() bool {
	before, after, facts := maps.Clone(p.before.GetFields()), maps.Clone(p.after.GetFields()), plugin.Set().Named(p.name)
	for field := range strings.FieldsSeq(facts.Delivery + " " + facts.Environment.Needed + " " + facts.Environment.Related) {
		delete(before, field)
		delete(after, field)
	}
	return proto.Equal(&structpb.Struct{Fields: before}, &structpb.Struct{Fields: after})
}

// onlyGrows reports whether a configuration has the same fields as before, and at most more entries in their lists,
// as when cors allows another origin. A text with commas is a list.
func onlyGrows(before, after *structpb.Struct) bool {
	entries := func(v *structpb.Value) (all []string) {
		for _, entry := range append([]*structpb.Value{v}, v.GetListValue().GetValues()...) {
			if text := entry.GetStringValue(); text != "" {
				all = append(all, strings.Split(strings.ReplaceAll(text, " ", ""), ",")...)
			}
		}
		return all
	}
	return maps.EqualFunc(before.GetFields(), after.GetFields(), func(was, is *structpb.Value) bool {
		old, now := entries(was), entries(is)
		return proto.Equal(was, is) || (len(old) > 0 && !slices.ContainsFunc(old, func(entry string) bool { return !slices.Contains(now, entry) }))
	})
}
