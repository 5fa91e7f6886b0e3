package auth

import (
	"maps"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/upgrade"
)

// A controller's key is limited to its group, whose upgrade from 0.7 it accepts by a label.
const _ = uint(8 - release.Current)

// acceptsOwnUpgrade reports whether new labels only accept the upgrade of a controller's group.
func acceptsOwnUpgrade(wanted, group *musterv1.Group) bool {
	return group.GetType() == state.TypeIngressController && maps.Equal(wanted.GetLabels(), upgrade.Accepting(group).GetGroup().GetLabels())
}
