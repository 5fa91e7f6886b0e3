package upgrade

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// An omission is a field that an object leaves out, and whose new default could stop requests that work.
type omission struct {
	// path is the field, such as plugins.key-auth.hide_credentials.
	path string
	// reason replaces the statement that the field is left out, if the behaviour changes without such a field.
	reason string
	// effect follows the object's name in a sentence. Everybody who sees the group can read it, so it quotes nothing of the object.
	effect string
	// remedy has the line to add for either meaning.
	remedy string
}

// changedDefaults has a function for each default that this release has changed. It gets a stored object, with references in
// place of secrets, and must depend on nothing else.
var changedDefaults = []func(*musterv1.Resource) []omission{
	unlistedProxies,
	severalPermissions,
	uncheckedTokens,
	forwardedCredentials,
	unverifiedUpstreams,
	changedProbes,
	unverifiedServices,
	unverifiedHandshakes,
	quotasByAddress,
	unreadableVariables,
}

// ofDefaults returns the omissions on both sides of a group's rollout, except in the objects of the view checked.
func ofDefaults(checked state.View, g *state.Group) (changes Changes) {
	sides := []state.View{g.View()}
	if g.Rollout() != nil {
		sides = append(sides, g.Stable().View())
	}
	listed := map[line]bool{}
	for _, side := range sides {
		for c := range state.Differences(checked, side) {
			for _, o := range omissionsOf(c.After) {
				if !listed[line{c.Key, o.effect}] {
					listed[line{c.Key, o.effect}] = true
					reason := o.path + " " + cmp.Or(o.reason, "is left out")
					changes = append(changes, &musterv1.UpgradeChange{Object: c.Key.Proto(), Effect: o.effect, Reason: reason, Remedy: o.remedy})
				}
			}
		}
	}
	return changes
}

func omissionsOf(e *state.Entry) (omissions []omission) {
	if e == nil {
		return nil
	}
	for _, find := range changedDefaults {
		omissions = append(omissions, find(e.Resource)...)
	}
	return omissions
}

// pluginsOf yields the plugins of a route, service, plugin config, global rule, consumer or consumer group, by name.
func pluginsOf(r *musterv1.Resource) iter.Seq2[string, *structpb.Struct] {
	plugins := resource.RequestPlugins(r)
	switch kind := r.GetKind().(type) {
	case *musterv1.Resource_Consumer:
		plugins = kind.Consumer.GetPlugins()
	case *musterv1.Resource_ConsumerGroup:
		plugins = kind.ConsumerGroup.GetPlugins()
	}
	return func(yield func(string, *structpb.Struct) bool) {
		for _, name := range slices.Sorted(maps.Keys(plugins)) {
			if !yield(name, plugins[name]) {
				return
			}
		}
	}
}
