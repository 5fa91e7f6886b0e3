package state

import (
	"bytes"
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// pluginMembers begins the keys of the resources that PluginUsers finds, in a view's members.
const pluginMembers = "plugin\x00"

// pluginUserKeys returns the keys below pluginMembers of an entry.
func pluginUserKeys(e *Entry) (keys [][]byte) {
	r := e.Resource
	for _, plugins := range [...]map[string]*structpb.Struct{
		r.GetGlobalRule().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins(), r.GetRoute().GetPlugins(),
	} {
		for name := range plugins {
			keys = append(keys, []byte(pluginMembers+name+"\x00"+e.Key.String()))
		}
	}
	return keys
}

// PluginUsers returns the global rules, services, plugin configs and routes that configure a selected plugin, in that
// order and by id. It visits no others, and asks once about each plugin in use.
func (v View) PluginUsers(selected func(plugin string) bool) (users []*Entry) {
	if v.members == nil {
		return nil
	}
	it := v.members.Root().Iterator()
	for from := pluginMembers; ; {
		it.SeekLowerBound([]byte(from))
		key, _, _ := it.Next()
		rest, found := bytes.CutPrefix(key, []byte(pluginMembers))
		if !found {
			break
		}
		name, _, _ := bytes.Cut(rest, []byte{0})
		if selected(string(name)) {
			users = slices.AppendSeq(users, scan(v.members, key[:len(pluginMembers)+len(name)+1]))
		}
		from = pluginMembers + string(name) + "\x01"
	}
	kinds := []musterv1.Kind{musterv1.Kind_KIND_GLOBAL_RULE, musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_ROUTE}
	slices.SortFunc(users, func(a, b *Entry) int {
		return cmp.Or(slices.Index(kinds, a.Key.Kind)-slices.Index(kinds, b.Key.Kind), cmp.Compare(a.Key.ID, b.Key.ID))
	})
	return slices.Compact(users)
}
