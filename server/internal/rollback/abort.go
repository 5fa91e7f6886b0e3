package rollback

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// End is what stays of a rollout that is aborted or reverted, by the rule of [KeepReplacements].
type End struct {
	// Objects replace those of the stable side.
	Objects []*musterv1.Resource
	// Deleted are the ssls that stay deleted.
	Deleted []resource.Key
	// Warnings has one for each of both.
	Warnings resource.Problems
	// Needed are the ssls that come back although the rollout deleted them, because a restored object refers to them.
	Needed []resource.Key
	// Earlier is the last revision before the rollout and those that it replaced.
	Earlier uint64
}

// EndOf returns the End of a group's running rollout. given are the changes that come with an abort; they decide about their own objects.
func EndOf(g *state.Group, given []*musterv1.Change) (end End) {
	starts, _ := HistoryOf(g).rolloutChain(g.Rollout().GetId())
	end.Earlier = starts[0] - 1
	written := map[resource.Key]*musterv1.Resource{}
	for _, c := range given {
		written[plan.Key(c)] = c.GetPut()
	}
	var back []state.Change
	for _, c := range g.Staged() {
		// An object that an owner took over goes back to its earlier one, who must not get the owner's secrets.
		takenOver := c.Before != nil && c.After.Owner() != "" && c.After.Owner() != c.Before.Owner()
		if _, decided := written[c.Key]; !decided && !takenOver {
			back = append(back, state.Change{Key: c.Key, Before: c.After, After: c.Before})
		}
	}
	kept := KeepReplacements(back)
	if len(kept.Warnings) == 0 {
		return end
	}
	for _, c := range back {
		written[c.Key] = kept.inPlaceOf(c)
	}
	referred := map[resource.Key]bool{}
	for _, r := range written {
		for _, ref := range append(resource.References(r), resource.PluginReferences(r)...) {
			referred[ref.To] = true
		}
	}
	end.Objects = kept.Objects
	for _, key := range kept.Keys {
		switch today, exists := g.View().Get(key); {
		case exists:
			end.Objects = append(end.Objects, proto.CloneOf(today.Resource))
		case referred[key]:
			end.Needed = append(end.Needed, key)
		default:
			end.Deleted = append(end.Deleted, key)
		}
	}
	end.Warnings = slices.DeleteFunc(kept.Warnings, func(p resource.Problem) bool { return slices.Contains(end.Needed, p.Object) })
	return end
}
