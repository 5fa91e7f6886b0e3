package apisixapi

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// adc addresses a global rule by the name of its plugin, and sees only the first plugin of a rule. Other
// clients choose ids freely, and put several plugins into one rule. These functions change only the named plugin.

// onePluginEach lists a rule once for each of its plugins, so that adc sees them all.
func onePluginEach(rules []*musterv1.StoredResource) (all []*musterv1.StoredResource) {
	for _, stored := range rules {
		plugins := stored.GetResource().GetGlobalRule().GetPlugins()
		for _, name := range slices.Sorted(maps.Keys(plugins)) {
			one := proto.CloneOf(stored)
			one.GetResource().GetGlobalRule().Plugins = map[string]*structpb.Struct{name: plugins[name]}
			all = append(all, one)
		}
	}
	return all
}

// ruleWith returns the address of the rule that has the plugin at.id, or at if there is none.
func (c *call) ruleWith(ctx context.Context, at address) (address, error) {
	resp, err := c.admin.ListResources(ctx, &musterv1.ListResourcesRequest{Group: c.group, Kinds: []musterv1.Kind{at.kind}})
	found := at
	for _, stored := range resp.GetResources() {
		if rule := stored.GetResource().GetGlobalRule(); rule.GetPlugins()[at.id] != nil {
			found.id = rule.GetId()
			if found == at {
				break
			}
		}
	}
	return found, err
}

func (c *call) putGlobalPlugin(ctx context.Context, at address, sent *musterv1.Resource) (reply, error) {
	rule, err := c.ruleWith(ctx, at)
	if err != nil {
		return reply{}, err
	}
	return c.store(ctx, rule, func(tx *transaction, old *musterv1.Resource) (*musterv1.Resource, error) {
		r := proto.CloneOf(sent)
		if len(old.GetGlobalRule().GetPlugins()) > 0 {
			r = proto.CloneOf(old)
			proto.Merge(r, sent) // replaces the plugin's entry
			tx.kept = keptOfRule(old.GetGlobalRule(), sent.GetGlobalRule())
		}
		r.GetGlobalRule().Id = rule.id
		return r, nil
	})
}

// keptOfRule returns the fields of a rule that stay when another is merged into it.
func keptOfRule(old, sent *musterv1.GlobalRule) (kept []string) {
	if len(old.GetLabels()) > 0 {
		kept = append(kept, "labels")
	}
	for _, name := range slices.Sorted(maps.Keys(old.GetPlugins())) {
		if sent.GetPlugins()[name] == nil {
			kept = append(kept, "plugins."+name)
		}
	}
	return kept
}

func (tx *transaction) deleteGlobalPlugin(ctx context.Context, at address) error {
	rule, err := tx.ruleWith(ctx, at)
	if err != nil {
		return err
	}
	resp, err := tx.load(ctx, rule.key())
	if err != nil {
		return err
	}
	r := resp.GetResource().GetResource()
	switch plugins := r.GetGlobalRule().GetPlugins(); {
	case plugins[at.id] == nil:
		return tx.notFound(at.kind, at.id)
	case len(plugins) == 1:
		tx.delete(resource.KeyOf(r))
	default:
		delete(plugins, at.id)
		tx.put(r)
	}
	return nil
}
