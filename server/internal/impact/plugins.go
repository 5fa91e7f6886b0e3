package impact

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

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
	}
	maps.DeleteFunc(set, func(_ string, config *structpb.Struct) bool { return metaOf(config, "disable").GetBoolValue() })
	return set
}

func globalPlugins(view state.View) pluginSet {
	all := pluginSet{}
	for e := range view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		maps.Copy(all, pluginsOf(view, e))
	}
	return all
}

func metaOf(config *structpb.Struct, field string) *structpb.Value {
	return config.GetFields()["_meta"].GetStructValue().GetFields()[field]
}

// pluginChange is the configuration of a plugin before and after; nil where it does not run.
type pluginChange struct {
	name          string
	before, after *structpb.Struct
}

// pluginChanges returns the plugins of an object that differ, by name. Metadata counts as a configuration. The
// plugins of a deleted object end only if requests remain that they served, which are those of global rules.
func (k *classifier) pluginChanges(c state.Change) (changes []pluginChange) {
	if c.Key.Kind == musterv1.Kind_KIND_PLUGIN_METADATA {
		of := func(e *state.Entry) *structpb.Struct {
			return cmp.Or(resourceOf(e).GetPluginMetadata().GetMetadata(), &structpb.Struct{})
		}
		return []pluginChange{{c.Key.ID, of(c.Before), of(c.After)}}
	}
	if c.After == nil && c.Key.Kind != musterv1.Kind_KIND_GLOBAL_RULE {
		return nil
	}
	before, after := pluginsOf(k.Before, c.Before), pluginsOf(k.After, c.After)
	if c.Before == nil && c.Key.Kind == musterv1.Kind_KIND_ROUTE { // it may be a deleted route under a new id
		for _, name := range k.traffic.Takes[k.nameAfter(c)] {
			maps.Copy(before, pluginsOf(k.Before, k.deleted[name]))
		}
	}
	names := slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))))
	for _, name := range slices.Compact(names) {
		if now := cmp.Or(after[name], k.global[name]); !proto.Equal(before[name], now) {
			changes = append(changes, pluginChange{name, before[name], now})
		}
	}
	return changes
}

// unmeasured says why nothing would show that the change fails, or returns "".
func (p pluginChange) unmeasured() string {
	row := catalog.PluginNamed(p.name)
	switch {
	case !row.Is(catalog.Measured|catalog.Reported|catalog.Unnoticed) || p.after.GetFields()["sock_type"].GetStringValue() == "udp":
		return "nothing shows whether " + p.name + " works"
	case !row.Is(catalog.Unnoticed) || p.before == nil:
		return ""
	case p.after == nil:
		return "no request shows whether " + p.name + " is missed"
	case !slices.EqualFunc(selection(p.before), selection(p.after), func(a, b *structpb.Value) bool { return proto.Equal(a, b) }):
		return "nothing shows which requests " + p.name + " now skips"
	case p.calls(), !row.Is(catalog.Guard) && onlyGrows(p.before, p.after):
		return ""
	}
	return "no request shows whether " + p.name + " still does its job"
}

// calls reports whether the plugin calls a service after the change, which a limit does only with a shared policy.
func (p pluginChange) calls() bool {
	row, policy := catalog.PluginNamed(p.name), p.after.GetFields()["policy"].GetStringValue()
	return p.after != nil && row.Is(catalog.Reported) && (!row.Is(catalog.Limits) || policy != "" && policy != "local")
}

func (p pluginChange) batchTime() time.Duration { return plugin.Set().BatchTime(p.name, p.after) }

// selection returns the fields that say on which requests a plugin acts.
func selection(config *structpb.Struct) []*structpb.Value {
	fields := config.GetFields()
	return []*structpb.Value{metaOf(config, "filter"), fields["match"], fields["sampler"], fields["sample_ratio"]}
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
		return proto.Equal(was, is) || len(old) > 0 && !slices.ContainsFunc(old, func(entry string) bool { return !slices.Contains(now, entry) })
	})
}
