package cli

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func (a *app) certificateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "certificate",
		Short: "Revoke the certificates of data planes, relays and servers",
		Args:  noArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(a.certificateRevokeCommand(), a.certificateRevocationsCommand())
	return cmd
}

func (a *app) certificateRevokeCommand() *cobra.Command {
	var all, yes bool
	cmd := &cobra.Command{
		Use:   "revoke (data-plane/ID | relay/ID | server/ID | --all)",
		Short: "Revoke the certificates of a data plane, a relay or a removed server",
		Long: `Revoke all current certificates of a data plane, a relay or a removed server. Servers and
relays close its connections within seconds and refuse renewals. It keeps serving the
configuration that it has received. To readmit it, start it with a join token created after
the revocation.

A join token that is still valid lets its holder join under another id: revoke the token
too.`,
		Example: `  muster certificate revoke data-plane/gw-1 -g edge
  muster certificate revoke relay/north
  muster certificate revoke --all -g edge`,
		Args: func(cmd *cobra.Command, args []string) error {
			if all {
				return noArgs(cmd, args)
			}
			return exactArgs("KIND/ID")(cmd, args)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "all data planes of the group, and its own relays")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation of --all")
	a.groupFlag(cmd)
	cmd.RunE = a.connected(func(cmd *cobra.Command, args []string, c *client) error {
		req := &musterv1.RevokeCertificatesRequest{All: all}
		if all {
			if err := a.confirm(yes, "revoke all certificates of group "+c.group, c.group, "muster certificate revoke --all -g "+shellQuote(c.group)); err != nil {
				return err
			}
		} else {
			role, id, _ := strings.Cut(args[0], "/")
			if req.Role, req.Id = joinRoles[role], id; req.Role == musterv1.JoinRole_JOIN_ROLE_UNSPECIFIED || id == "" {
				return usagef("%q is not one of data-plane/ID, relay/ID, server/ID", args[0])
			}
		}
		whose := join.Subject{Role: req.Role, ID: req.Id}.Name()
		if all || req.Role == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE || cmd.Flags().Changed("group") {
			req.Group = c.group
			whose += " of group " + c.group
		}
		unknown := c.unknownHolder(cmd.Context(), req)
		if _, err := c.joinTokens.RevokeCertificates(cmd.Context(), req); err != nil {
			return err
		}
		a.say("The certificates of %s are revoked.", whose)
		if unknown {
			a.say("The servers do not know %s: check the id with muster dp status.", whose)
		}
		return nil
	})
	return cmd
}

// unknownHolder reports whether the servers have not seen the data plane of a request: after a mistyped
// id the stolen certificate still works.
func (c *client) unknownHolder(ctx context.Context, req *musterv1.RevokeCertificatesRequest) bool {
	if req.GetRole() != musterv1.JoinRole_JOIN_ROLE_DATA_PLANE {
		return false
	}
	seen, err := c.fleet.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: req.GetGroup(), Ids: []string{req.GetId()}})
	return err == nil && len(seen.GetDataPlanes()) == 0
}

// revocationInfo is a revocation as commands show it.
type revocationInfo struct {
	Holder    string `json:"holder"`
	Group     string `json:"group,omitempty"`
	RevokedAt string `json:"revoked_at"`
	RevokedBy string `json:"revoked_by"`
}

func (a *app) certificateRevocationsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "revocations",
		Short:   "List certificate revocations",
		Example: "  muster certificate revocations\n  muster certificate revocations -g edge",
		Args:    noArgs,
	}
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.RunE = a.connected(func(cmd *cobra.Command, _ []string, c *client) error {
		resp, err := c.joinTokens.ListRevocations(cmd.Context(), &musterv1.ListRevocationsRequest{Group: a.group})
		if err != nil {
			return err
		}
		infos := make([]revocationInfo, len(resp.GetRevocations()))
		for i, r := range resp.GetRevocations() {
			infos[i] = revocationInfo{join.Subject{Role: r.GetRole(), ID: r.GetId()}.Name(), r.GetGroup(), r.GetAt().AsTime().Format(time.RFC3339), r.GetBy()}
		}
		return a.print(infos, func(t *table) {
			t.header("HOLDER", "GROUP", "REVOKED", "BY")
			for _, i := range infos {
				t.row(i.Holder, orDash(i.Group), i.RevokedAt, i.RevokedBy)
			}
		})
	})
	return cmd
}
