package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

func authCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "auth",
		Short: "Check your permissions",
		Args:  cmdline.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(canICommand(a))
	return cmd
}

func canICommand(a *cmdline.App) *cobra.Command {
	var why, allGroups bool
	cmd := &cobra.Command{
		Use:   "can-i VERB KIND",
		Short: "Check whether you are allowed to do something",
		Long: `Check whether you are allowed to do something in a group. The exit code is 0 if you are and
1 if not.

Verbs are read, write (create or change), delete and reveal (read secrets). Kinds are those
of a group's objects, * for all of them, group, data-plane, join-token, quota, and, for the
cluster, server, snapshot, api-key, ca, connection.`,
		Example: `  muster auth can-i write routes -g shop
  muster auth can-i write groups --all-groups --why   # create them`,
		Args: cmdline.ExactArgs("VERB", "KIND"),
	}
	a.GroupFlag(cmd)
	a.OwnerFlag(cmd, "check for the objects of this owner")
	cmd.Flags().BoolVar(&allGroups, "all-groups", false, "check for all current and future groups")
	cmd.Flags().BoolVar(&why, "why", false, "also show the deciding role or rule")
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		action, err := auth.ParseAction(args[0], args[1])
		if err != nil {
			return cmdline.Usagef("%s", err)
		}
		req := &musterv1.CanIRequest{Verb: action.Verb, Kind: action.Kind, Group: c.Group, Owner: a.Owner}
		if allGroups || action.OfCluster() {
			req.Group = ""
		}
		resp, err := c.Access.CanI(cmd.Context(), req)
		if err != nil {
			return noGroup(err)
		}
		answer := "no"
		if resp.GetAllowed() {
			answer = "yes"
		}
		if why {
			answer += ": " + resp.GetWhy()
		}
		fmt.Fprintln(a.Env.Stdout, cmdline.Shown(answer))
		if !resp.GetAllowed() {
			return cmdline.ErrDifferent
		}
		return nil
	})
	return cmd
}
