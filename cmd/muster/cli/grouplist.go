package cli

import (
	"strconv"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func groupListCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the groups",
		Example: "  muster group list\n  muster group list --groups env=prod -o json",
		Args:    cmdline.NoArgs,
	}
	var selection groupFlags
	selection.add(a, cmd)
	a.OwnerFlag(cmd, "with --groups or --all-groups: also select the templates of this owner")
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		resp, err := new(musterv1.ListGroupsResponse), error(nil)
		if selection.several {
			resp.Groups, err = selection.list(cmd.Context(), c)
		} else {
			resp, err = c.ListGroups(cmd.Context(), &musterv1.ListGroupsRequest{})
		}
		if err != nil {
			return err
		}
		switch {
		case len(resp.GetGroups()) > 0:
		case c.mayCreateGroups(cmd.Context()):
			a.Say("There is no group yet.\nTry: muster group create default")
		default:
			a.Say("There is no group that you have access to.")
		}
		return a.Print(cmdline.Messages(resp.GetGroups()), func(t *cmdline.Table) {
			t.Header("ID", "NAME", "TYPE", "REVISION", "RESOURCES", "DATA PLANES", "LABELS", "UPDATED")
			for _, g := range resp.GetGroups() {
				t.Row(g.GetId(), g.GetName(), g.GetType(), rev(g.GetRevision()), strconv.FormatUint(g.GetResources(), 10),
					strconv.FormatUint(uint64(g.GetDataPlanes()), 10), joinLabels(g.GetLabels()), a.Env.Ago(lastChange(g)))
			}
		})
	})
	return cmd
}
