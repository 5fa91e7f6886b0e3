package upgrade

import (
	"fmt"
	"math"
	"slices"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// Compilations has what the caller has compiled already, by view. It may be nil, and a value may be nil.
type Compilations map[state.View]*compile.Compiled

// Check returns what this release would change for a group, on either side of its rollout. Those changes that block come first.
// It compiles only groups below [state.GroupLevel], and those with keep_escaped_slashes: true.
func Check(g *state.Group, compiled Compilations) Changes {
	return CheckSince(state.View{}, g, compiled)
}

// CheckSince is [Check] for a caller that knows a view in which Check has found nothing. It does not look at that view's objects again.
func CheckSince(checked state.View, g *state.Group, compiled Compilations) Changes {
	if Marked(g) {
		return nil
	}
	l := list{seen: map[resource.Key]bool{}}
	l.addSide(g, compiled)
	if g.Rollout() != nil {
		l.addSide(g.Stable(), compiled)
	}
	if g.Meta().GetTemplate() != "" { // it has no traffic, and the label would change which new groups it applies to
		return l.blocking
	}
	return slices.Concat(l.blocking, ofGroup(g), l.acceptable, ofDefaults(checked, g), ofSlashes(g.View(), compiled[g.View()]))
}

// Marked reports whether the leader has marked a group as upgraded to this release.
func Marked(g *state.Group) bool { return release.Number(g.Meta().GetUpgradedTo()) >= release.Current }

// IsOld reports whether a group has yet to be raised to [state.GroupLevel].
func IsOld(g *state.Group) bool { return g.Level() < state.GroupLevel }

// ofGroup returns the changes that no object causes.
func ofGroup(g *state.Group) (changes Changes) {
	if !IsOld(g) {
		return nil
	}
	changes = append(changes, &musterv1.UpgradeChange{
		Effect: fmt.Sprintf("the group has level %d, and gets the behaviour of level %d", g.Level(), state.GroupLevel),
		Remedy: fmt.Sprintf("With 0.7, preview the changes and raise the group by muster group update %s --level %d.", g.ID(), state.GroupLevel),
	})
	if r := g.Rollout(); r != nil {
		changes = append(changes, &musterv1.UpgradeChange{
			Effect: fmt.Sprintf("both sides of rollout %d get that behaviour at once", r.GetId()),
			Remedy: "Finish or abort the rollout, and then raise the group with 0.7.",
		})
	}
	return changes
}

// list collects the changes of objects, one for each.
type list struct {
	blocking, acceptable Changes
	seen                 map[resource.Key]bool
}

func (l *list) addSide(g *state.Group, compilations Compilations) {
	defer func() {
		if r := recover(); r != nil {
			l.blocking = append(l.blocking, &musterv1.UpgradeChange{
				Effect: "the group cannot be compiled", Reason: fmt.Sprintf("the compiler failed: %v", r), Remedy: "Stay with 0.7, and report this fault.", Blocks: true,
			})
		}
	}()
	v := g.View()
	l.block(compile.UnenforcedRules(v), "is one of two global authentications, of which only one can be enforced",
		"Remove one of the two. To accept either credential, use multi-auth on services or routes.")
	if !IsOld(g) {
		return
	}
	l.block(compile.PartRewrites(v), "gets a response's body in parts, and would miss text that is split between two",
		"Have the code collect the body with core.response.hold_body_chunk.")
	compiled := compilations[v]
	if compiled == nil {
		compiled, _, _ = compile.Full(v)
	}
	l.block(compiled.Oversized(), "makes a resource too large for data planes", "Make the objects smaller, or split the group.")
	report := compiled.Report(math.MaxInt)
	for _, f := range report.GetFaults() {
		withholds := report.GetWithheld() != "" && f.GetEffect() == report.GetFaults()[0].GetEffect() // those come first
		l.add(&musterv1.UpgradeChange{Object: f.GetObject(), Effect: f.GetEffect(), Reason: f.GetReason(), Remedy: "Correct or delete the object.", Blocks: withholds})
	}
}

func (l *list) block(problems resource.Problems, effect, remedy string) {
	for _, p := range problems {
		reason := resource.Problem{Path: p.Path, Message: p.Message}.String()
		l.add(&musterv1.UpgradeChange{Object: p.Object.Proto(), Effect: effect, Reason: reason, Remedy: remedy, Blocks: true})
	}
}

// add ignores a change of an object that is listed already, unless only the new one blocks.
func (l *list) add(c *musterv1.UpgradeChange) {
	key := resource.KeyFromProto(c.GetObject())
	if blocks, listed := l.seen[key]; listed && (blocks || !c.GetBlocks()) {
		return
	}
	l.seen[key] = c.GetBlocks()
	if c.GetBlocks() {
		l.blocking = append(l.blocking, c)
	} else {
		l.acceptable = append(l.acceptable, c)
	}
}
