package cli

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// client is a connection with the operations that the admin commands share.
type client struct {
	*cmdline.Conn
	// stale makes reads return what the responding server has, without a quorum.
	stale bool
	// warned are the warnings of the last transaction, which may have been the preview of the next.
	warned resource.Problems
	// reviewed are warnings that the command prints itself, so the server's are left out.
	reviewed resource.Problems
	// partial says for a group's row which part of the last transaction was made, if not all or nothing.
	partial string
	// baseline is what the command has read of the group.
	baseline baseline
	// claims are those of the files that the command has committed.
	claims map[claim.Claim]bool
}

// connect returns a client of the selected servers. The caller closes it.
func connect(a *cmdline.App) (*client, error) {
	conn, err := a.Connect()
	return &client{Conn: conn}, err
}

// connected returns a RunE that calls run with a client.
func connected(a *cmdline.App, run func(*cobra.Command, []string, *client) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		return run(cmd, args, c)
	}
}

// each returns what get returns for each element.
func each[T, U any](all []T, get func(T) U) []U {
	out := make([]U, len(all))
	for i, one := range all {
		out[i] = get(one)
	}
	return out
}

// listPage is how many resources one request of a listing asks for.
const listPage = 1000

// List returns the group's resources of some kinds (none: all) at one revision
// (0: the current one), page by page. It leaves out those of other owners.
func (c *client) List(ctx context.Context, revision uint64, reveal bool, kinds ...musterv1.Kind) ([]*musterv1.StoredResource, uint64, error) {
	return c.ownPages(ctx, &musterv1.ListResourcesRequest{Group: c.Group, Settings: true, Kinds: kinds, Revision: revision, PageSize: listPage, RevealSecrets: reveal, Stale: c.stale})
}

// pages lists the objects of all owners.
func (c *client) pages(ctx context.Context, req *musterv1.ListResourcesRequest) ([]*musterv1.StoredResource, uint64, error) {
	req.AllOwners = true
	return c.ownPages(ctx, req)
}

// ownPages lists the objects that the command can change: those of --owner, and those without an owner.
func (c *client) ownPages(ctx context.Context, req *musterv1.ListResourcesRequest) ([]*musterv1.StoredResource, uint64, error) {
	req.Owner = c.App.Owner
	resp, err := c.API.List(ctx, req)
	if err != nil {
		return nil, 0, c.noRevision(err)
	}
	return resp.GetResources(), resp.GetRevision(), nil
}

// Digests lists the names and digests of at least some objects (none: all) at a revision (0: the current one).
func (c *client) Digests(ctx context.Context, revision uint64, of ...*musterv1.Resource) ([]*musterv1.StoredResource, uint64, error) {
	return c.ownPages(ctx, plan.Digests(c.Group, revision, of...))
}

// Versions lists at least the stored versions of some objects (none: all), with masked secrets.
func (c *client) Versions(ctx context.Context, of ...*musterv1.Resource) ([]*musterv1.StoredResource, uint64, error) {
	return c.ownPages(ctx, &musterv1.ListResourcesRequest{Group: c.Group, Settings: true, PageSize: listPage, Stale: c.stale, Ids: plan.IDs(of)})
}

// Fetch returns objects that exist at a revision, with masked secrets.
func (c *client) Fetch(ctx context.Context, revision uint64, keys []resource.Key) (map[resource.Key]*musterv1.StoredResource, error) {
	const few = 16 // for more, listing their kinds takes fewer calls
	if len(keys) > few {
		var kinds []musterv1.Kind
		for _, key := range keys {
			if !slices.Contains(kinds, key.Kind) {
				kinds = append(kinds, key.Kind)
			}
		}
		stored, _, err := c.List(ctx, revision, false, kinds...)
		return plan.ByKey(stored), err
	}
	found := map[resource.Key]*musterv1.StoredResource{}
	for _, key := range keys {
		resp, err := c.GetResource(ctx, &musterv1.GetResourceRequest{Group: c.Group, Key: key.Proto(), Revision: revision})
		if err != nil {
			return nil, err
		}
		found[key] = resp.GetResource()
	}
	return found, nil
}

// revisionOf returns the group's current revision.
func (c *client) revisionOf(ctx context.Context) (uint64, error) {
	resp, err := c.GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.Group, Stale: c.stale})
	if err != nil {
		return 0, c.noGroup(err)
	}
	return resp.GetGroup().GetRevision(), nil
}
