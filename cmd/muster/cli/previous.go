package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/guard"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

const _ = uint(8 - release.Current)

// atPrevious reports whether the server runs 0.7.
func (c *client) atPrevious(ctx context.Context) (bool, error) {
	info, err := c.GetServerInfo(ctx, &musterv1.GetServerInfoRequest{})
	return release.Number(info.GetLevel()) < release.Current, err
}

// checkAtPrevious judges the dry run of a rollback at a server of 0.7, which neither keeps credentials nor notices a lifted ban. It refuses
// a change of credentials, and counts every changed guard as lifted.
func (r *rollback) checkAtPrevious(ctx context.Context, c *client, preview *musterv1.RollbackResponse) error {
	if previous, err := c.atPrevious(ctx); err != nil || !previous {
		return err
	}
	called, none := display.Changes(preview.GetChanges()), func(resource.Key) *musterv1.Resource { return nil }
	for _, change := range preview.GetChanges() {
		key, before, after := resource.KeyFromProto(change.GetKey()), change.GetBefore(), change.GetAfter()
		if change.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			continue
		}
		if !r.withCredentials && !r.write.dryRun && changesCredentials(key, before, after) {
			return &cmdline.Failure{
				Err:  fmt.Errorf("the server runs %s, whose rollback cannot keep today's credentials in %s; nothing was changed", release.Previous, called.Of(key)),
				Code: cmdline.ExitConflict,
				Try:  fmt.Sprintf("muster revert for each bad revision, --addr with a server of %s, or --with-credentials", release.Current),
			}
		}
		if len(guard.Of(before, none).NotIn(guard.Of(after, none))) > 0 || inheritsOthers(before.GetRoute(), after.GetRoute()) {
			preview.LiftedGuards = append(preview.LiftedGuards, &musterv1.Warning{Field: called.Of(key), Message: "may lose a guard or a ban"})
		}
	}
	return nil
}

// changesCredentials reports whether a change with masked secrets may bring back or drop a credential.
func changesCredentials(key resource.Key, before, after *musterv1.Resource) bool {
	if state.NeverStaged(key.Kind) || key.Kind == musterv1.Kind_KIND_CONSUMER_GROUP || key.Kind == musterv1.Kind_KIND_SSL {
		return true
	}
	if !slices.Equal(slices.Sorted(slices.Values(resource.SecretRefs(before))), slices.Sorted(slices.Values(resource.SecretRefs(after)))) {
		return true
	}
	return resource.HasMask(after) && slices.ContainsFunc(resource.DiffFields(before, after), func(f resource.FieldDiff) bool {
		return strings.Contains(f.Before+f.After, "***")
	})
}

// inheritsOthers reports whether a route gets its guards from other objects than before.
func inheritsOthers(before, after *musterv1.Route) bool {
	return before != nil && after != nil && (before.GetServiceId() != after.GetServiceId() || before.GetPluginConfigId() != after.GetPluginConfigId())
}

// checkDeletionAtPrevious refuses to delete a group with objects at a server of 0.7, which would leave its data planes serving them.
func (c *client) checkDeletionAtPrevious(ctx context.Context, g *musterv1.Group, force bool) error {
	if !force || g.GetResources() == 0 || g.GetTemplate() != "" {
		return nil
	}
	if previous, err := c.atPrevious(ctx); err != nil || !previous {
		return err
	}
	return &cmdline.Failure{
		Err:  fmt.Errorf("the server runs %s, which would leave the data planes serving group %s; nothing was changed", release.Previous, g.GetId()),
		Code: cmdline.ExitConflict,
		Try:  fmt.Sprintf("--addr with a server of %s; or first empty the group with muster sync --now --wait", release.Current),
	}
}
