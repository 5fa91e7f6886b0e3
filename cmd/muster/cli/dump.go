package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	_ "github.com/musterhq/muster/resource/xdstypes" // what an xds_resource may hold
)

func dumpCommand(a *cmdline.App) *cobra.Command {
	var revision string
	var reveal, stale bool
	var part scopeFlags
	cmd := &cobra.Command{
		Use:   "dump [KIND [ID] | KIND/ID]",
		Short: "Write a group as a file for apply and sync",
		Long: `Write all resources of a group, those of one kind, or a single one, to standard output as
one declarative file.

Secrets are written as ***. Applied to the same group, *** keeps the stored secret. For
another group or cluster add --reveal-secrets, and store the file where only you can
read it.`,
		Example: `  muster dump -g edge > edge.yaml
  muster dump -g edge --selector team=a > team-a.yaml
  muster dump route/orders > orders.yaml
  muster dump -g edge --revision r41 | muster diff -g edge -f -
  (umask 077; muster dump -g edge --reveal-secrets > edge.yaml) && muster sync -g staging -f edge.yaml`,
		Args:              cobra.MaximumNArgs(2),
		ValidArgsFunction: completeResources(a),
	}
	cmd.Flags().StringVar(&revision, "revision", "", "read this revision instead of the current one")
	cmd.Flags().BoolVar(&reveal, "reveal-secrets", false, "write private keys and credentials in plaintext; needs a key with write access")
	cmd.Flags().BoolVar(&stale, "stale", false, "write what the responding server has applied, without a quorum")
	cmd.Flags().StringSliceVar(&part.selector, "selector", nil, "write only objects with these labels, such as team=a")
	a.OwnerFlag(cmd, "write only the objects of this owner (default: those without one)")
	a.GroupFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var at uint64
		err := part.parse(a)
		if err != nil {
			return err
		}
		if revision != "" {
			if at, err = parseRev(revision); err != nil {
				return err
			}
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		c.stale = stale
		key, one, err := keyArgs(args)
		if err != nil {
			return err
		}
		var stored []*musterv1.StoredResource
		var seen uint64
		if one {
			stored, seen, err = c.listOne(cmd.Context(), key, at, reveal)
		} else if kinds, bad := kindArgs(args); bad != nil {
			return bad
		} else {
			stored, seen, err = c.listAll(cmd.Context(), at, reveal, kinds...)
		}
		if err != nil {
			return err
		}
		var rs []*musterv1.Resource
		others := map[string]bool{}
		for _, sr := range stored {
			if name := owner.Of(sr.GetResource()); name != "" && a.Owner == "" && !one {
				others[name] = true // a sync of the file would be refused
			} else if part.Owns(sr.GetResource()) {
				rs = append(rs, sr.GetResource())
			}
		}
		if one && len(rs) == 0 {
			return &cmdline.Failure{Err: fmt.Errorf("%s does not have the labels of --selector, or the owner of --owner", key), Code: cmdline.ExitNotFound}
		}
		data, err := resource.EncodeFile(rs)
		if err != nil {
			return err
		}
		var note string
		if stale {
			note = "# Possibly stale: it was read without a quorum.\n"
		}
		if len(others) > 0 {
			without := fmt.Sprintf("Without the objects of the owners %q; dump them with --owner.", slices.Sorted(maps.Keys(others)))
			note += "# " + without + "\n"
			a.Say("%s", without)
		}
		if a.Owner != "" {
			note += "# Only objects of owner " + a.Owner + ".\n"
		}
		if len(part.selector) > 0 {
			note += fmt.Sprintf("# Only objects with the labels %q.\n", strings.Join(part.selector, ","))
		}
		_, err = fmt.Fprintf(a.Env.Stdout, "# Group %s at %s, written by muster dump.\n%s%s", c.Group, rev(seen), note, data)
		return err
	}
	return cmd
}

// listOne is list for one resource.
func (c *client) listOne(ctx context.Context, key resource.Key, revision uint64, reveal bool) ([]*musterv1.StoredResource, uint64, error) {
	if revision == 0 {
		var err error
		if revision, err = c.revisionOf(ctx); err != nil {
			return nil, 0, err
		}
	}
	found, err := c.find(ctx, key, revision, reveal)
	if err != nil {
		return nil, 0, c.noResource(err, key)
	}
	return []*musterv1.StoredResource{found}, revision, nil
}

// listAll is List with the objects of all owners.
func (c *client) listAll(ctx context.Context, revision uint64, reveal bool, kinds ...musterv1.Kind) ([]*musterv1.StoredResource, uint64, error) {
	return c.pages(ctx, &musterv1.ListResourcesRequest{
		Group: c.Group, Settings: true, Kinds: kinds, Revision: revision, PageSize: listPage, RevealSecrets: reveal, Stale: c.stale,
	})
}
