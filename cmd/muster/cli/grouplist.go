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
		Example: "  muster group list\n  muster group list -o json",
		Args:    cmdline.NoArgs,
	}
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		resp, err := c.ListGroups(cmd.Context(), &musterv1.ListGroupsRequest{})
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
