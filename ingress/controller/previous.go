package controller

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/upgrade"
)

// Servers withhold a group that 0.7 wrote while its objects rely on changed defaults.
const _ = uint(8 - release.Current)

// acceptUpgrade accepts those changes, once the group has the objects of this controller. Nobody else can edit them, and
// plugins from Kubernetes objects get the new defaults. g.unaccepted must not be nil.
func (g *group) acceptUpgrade(ctx context.Context) error {
	if len(g.waiting) > 0 {
		return nil
	}
	change, read := upgrade.Accepting(g.unaccepted), g.unaccepted.GetUpdatedAt()
	g.unaccepted = nil // until the next read
	if _, err := g.admin.UpdateGroup(ctx, &musterv1.UpdateGroupRequest{Group: change.GetGroup(), UpdateMask: change.GetFields(), ExpectedUpdatedAt: read}); err != nil {
		return fmt.Errorf("label the group %s: %w", g.id, err)
	}
	g.log.Info("accepted the changed defaults of this release", "group", g.id)
	return nil
}

// needsAcceptance reports whether the upgrade check may withhold a group.
func needsAcceptance(meta *musterv1.Group) bool {
	return release.Number(meta.GetUpgradedTo()) < release.Current && !upgrade.Accepted(meta)
}
