package apisixapi

import (
	"context"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// checkIgnoredNull rejects a null for a short name, such as remote_addr, that would leave a list of one entry in a group
// below level.IgnoredNulls. Such a group does not record how the entry was written, and its scripts rely on the null to
// undo their own patch, so they must not be told that it worked.
func (c *call) checkIgnoredNull(ctx context.Context, short, list string, stored any) error {
	if entries, _ := stored.([]any); len(entries) != 1 || short == "uri" || list != short+"s" { // nobody lifts a limit by removing the path
		return nil
	}
	resp, err := c.admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.group})
	if err != nil || level.OrOldest(resp.GetGroup().GetLevel()).Has(level.IgnoredNulls) {
		return err
	}
	return invalid(`Error at %q: null would change nothing, because the value is stored in the list %s; to remove it, send {%[2]q: null}`, "/"+short, list)
}
