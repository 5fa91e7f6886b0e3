package upgrade

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Label is the key of the group's label that accepts the changes of the release in its value, such as 0.8.
const Label = "muster/accept-upgrade"

// Accepted reports whether a group has the label with this release.
func Accepted(g *musterv1.Group) bool { return g.GetLabels()[Label] == release.Current.String() }

// Accepting returns a change of a group that adds the label.
func Accepting(g *musterv1.Group) *musterv1.ChangeGroupCommand {
	labels := map[string]string{}
	maps.Copy(labels, g.GetLabels())
	labels[Label] = release.Current.String()
	return &musterv1.ChangeGroupCommand{Group: &musterv1.Group{Id: g.GetId(), Labels: labels}, Fields: []string{"labels"}}
}

// Changes is the result of [Check].
type Changes []*musterv1.UpgradeChange

// Block reports whether one of the changes cannot be accepted.
func (c Changes) Block() bool { return len(c) > 0 && c[0].GetBlocks() }

// Withhold reports whether the changes keep servers from publishing their group.
func (c Changes) Withhold(g *state.Group) bool {
	return c.Block() || (len(c) > 0 && !Accepted(g.Meta()))
}

// line identifies a change.
type line struct {
	object resource.Key
	effect string
}

// Exceed reports whether there is a change that earlier lacks.
func (c Changes) Exceed(earlier Changes) bool {
	known := map[line]bool{}
	for _, e := range earlier {
		known[line{resource.KeyFromProto(e.GetObject()), e.GetEffect()}] = true
	}
	return slices.ContainsFunc(c, func(one *musterv1.UpgradeChange) bool {
		return !known[line{resource.KeyFromProto(one.GetObject()), one.GetEffect()}]
	})
}

// Named returns at most limit of the changes, with the display names of a group's objects.
func (c Changes) Named(g *state.Group, limit int) Changes {
	names := display.Namer(g.DisplayName)
	var named Changes
	for _, one := range c[:min(len(c), limit)] {
		one = proto.CloneOf(one)
		if one.GetObject() != nil {
			one.Object, one.Reason = names.Key(resource.KeyFromProto(one.GetObject())), names.In(one.GetReason())
		}
		named = append(named, one)
	}
	return named
}

// Why says in one line why the changes withhold their group, and what to do. There must be a change.
func (c Changes) Why() string {
	todo := fmt.Sprintf("clear that, or accept it with the label %s=%s", Label, release.Current)
	if c.Block() {
		todo = "correct that first"
	}
	more := ""
	if len(c) > 1 {
		more = fmt.Sprintf(", and %d more", len(c)-1)
	}
	return fmt.Sprintf("the upgrade to %s would change it (%s%s); %s; muster doctor has the remedies", release.Current, Describe(c[0]), more, todo)
}

// Describe returns a change without its reason, which may quote the object.
func Describe(c *musterv1.UpgradeChange) string {
	if c.GetObject() == nil {
		return c.GetEffect()
	}
	return display.Title(c.GetObject()) + " " + c.GetEffect()
}
