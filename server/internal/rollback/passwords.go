package rollback

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/certificate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file compares the secrets in the configurations of guards.

// guardsIn returns the guards that an object, which may be nil, configures itself, also disabled ones. They point into it.
func guardsIn(r *musterv1.Resource) map[string]*structpb.Struct {
	guards := map[string]*structpb.Struct{}
	for _, plugins := range []map[string]*structpb.Struct{
		r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetStreamRoute().GetPlugins(), r.GetPluginConfig().GetPlugins(), r.GetGlobalRule().GetPlugins(),
	} {
		maps.Copy(guards, plugins)
	}
	maps.DeleteFunc(guards, func(name string, _ *structpb.Struct) bool { return !catalog.PluginNamed(name).Is(catalog.Guard) })
	return guards
}

// keepSecretFields gives the earlier configuration of a guard today's value of each field whose secrets differ, and returns the paths. If the
// guard also had another client or service, it gets all of today's fields: a secret must not be sent elsewhere.
func keepSecretFields(plugin string, today, earlier *structpb.Struct) (paths []string) {
	fields := maps.Clone(earlier.GetFields())
	all, moved := map[string]*structpb.Value{}, false
	maps.Copy(all, fields)
	maps.Copy(all, today.GetFields())
	for _, name := range slices.Sorted(maps.Keys(all)) {
		now, then := today.GetFields()[name], fields[name]
		switch {
		case proto.Equal(now, then):
		case now != nil && !sameSecrets(withField(plugin, name, now), withField(plugin, name, then)):
			if earlier.Fields == nil {
				earlier.Fields = map[string]*structpb.Value{}
			}
			earlier.Fields[name], paths = now, append(paths, "plugins."+plugin+"."+name)
		case name == "client_id" || strings.Contains(now.GetStringValue()+then.GetStringValue(), "://"):
			moved = true
		}
	}
	if moved && len(paths) > 0 {
		earlier.Fields = today.GetFields()
		return []string{"plugins." + plugin}
	}
	return paths
}

// withoutAddedItems returns a copy of today's object whose guards have their earlier lists, such as of users, where these have only grown.
func withoutAddedItems(today, earlier *musterv1.Resource) *musterv1.Resource {
	today = proto.CloneOf(today)
	before := guardsIn(earlier)
	for plugin, config := range guardsIn(today) {
		for name, then := range before[plugin].GetFields() {
			now := config.GetFields()[name].GetListValue()
			if now == nil {
				continue
			}
			items := map[string]bool{}
			for _, item := range now.GetValues() {
				items[fmt.Sprint(item.AsInterface())] = true
			}
			if !slices.ContainsFunc(then.GetListValue().GetValues(), func(item *structpb.Value) bool { return !items[fmt.Sprint(item.AsInterface())] }) {
				config.Fields[name] = then
			}
		}
	}
	return today
}

// withField returns an object with one field of a plugin, or without a value with none.
func withField(plugin, name string, value *structpb.Value) *musterv1.Resource {
	config := &structpb.Struct{}
	if value != nil {
		config.Fields = map[string]*structpb.Value{name: value}
	}
	return resource.WithPlugin(plugin, config)
}

func sameSecrets(a, b *musterv1.Resource) bool { return hasSecretsOf(a, b) && hasSecretsOf(b, a) }

// hasSecretsOf reports whether an object has each secret of another, and each of its references to secrets.
func hasSecretsOf(r, other *musterv1.Resource) bool {
	refs := resource.SecretRefs(r)
	if slices.ContainsFunc(resource.SecretRefs(other), func(ref string) bool { return !slices.Contains(refs, ref) }) {
		return false
	}
	filled, _, _ := resource.Unmask(resource.Redact(other), r)
	return proto.Equal(filled, other)
}

// Revived returns a warning for each password of a guard and each private key of an upstream that the changes bring back although the
// group has it nowhere today. [KeepCredentials] had no current one to put in its place, as after a route was renamed. A guard that
// only returns to an object is not among them, since it admits nobody new.
func (d Difference) Revived() (warnings resource.Problems) {
	removed := map[string]bool{}
	for _, c := range d.Changes {
		restored := guardsIn(resourceOf(c.After))
		for name := range guardsIn(resourceOf(c.Before)) {
			removed[name] = removed[name] || restored[name] == nil
		}
	}
	inUse := sync.OnceValue(func() secretsInUse { return secretsIn(d.Before) })
	for _, c := range d.Changes {
		warn := func(path, message string) {
			warnings = append(warnings, resource.Problem{Object: c.Key, Path: path, Warning: true, Message: message})
		}
		current, restored := guardsIn(resourceOf(c.Before)), guardsIn(resourceOf(c.After))
		for _, name := range slices.Sorted(maps.Keys(restored)) {
			guard := resource.WithPlugin(name, restored[name])
			replacesOther := c.Before == nil || current[name] != nil || removed[name]
			has := func(config *structpb.Struct) bool { return hasSecretsOf(resource.WithPlugin(name, config), guard) }
			if replacesOther && !has(current[name]) && !slices.ContainsFunc(inUse().guards[name], has) {
				warn("plugins."+name, "an earlier password comes back, and works again")
			}
		}
		for _, h := range upstreamHolders(c.After) {
			if slices.ContainsFunc(h.slot.Keys(), func(key string) bool { return !inUse().keys[key] }) {
				warn(h.path, "an earlier certificate and its key come back")
			}
		}
	}
	return warnings
}

// secretsInUse has the configurations of a group's guards by plugin, and its private keys.
type secretsInUse struct {
	guards map[string][]*structpb.Struct
	keys   map[string]bool
}

func secretsIn(v state.View) secretsInUse {
	s := secretsInUse{map[string][]*structpb.Struct{}, map[string]bool{}}
	for e := range v.Entries() {
		for name, config := range guardsIn(e.Resource) {
			s.guards[name] = append(s.guards[name], config)
		}
		for _, slot := range certificate.Slots(e.Resource) {
			for _, key := range slot.Keys() {
				s.keys[key] = true
			}
		}
	}
	return s
}
