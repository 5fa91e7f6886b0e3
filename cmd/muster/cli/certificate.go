package cli

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func certificateCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "certificate",
		Short: "Revoke certificates, and readmit data planes and relays whose certificates have expired",
		Args:  cmdline.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(certificateRevokeCommand(a), certificateRevocationsCommand(a), certificateReadmitCommand(a))
	return cmd
}

func certificateRevokeCommand(a *cmdline.App) *cobra.Command {
	var all, yes bool
	cmd := &cobra.Command{
		Use:   "revoke (data-plane/ID | relay/ID | server/ID | --all)",
		Short: "Revoke the certificates of a data plane, a relay or a removed server",
		Long: `Revoke all current certificates of a data plane, a relay or a removed server. Servers and
relays close its connections within seconds and refuse renewals. It keeps serving the
configuration that it has received. To let it join again, start it with a join token created after
the revocation.

A join token that is still valid lets its holder join under another id: revoke the token
too.`,
		Example: `  muster certificate revoke data-plane/gw-1 -g edge
  muster certificate revoke relay/north
  muster certificate revoke --all -g edge`,
		Args: holderArgs(&all),
	}
	cmd.Flags().BoolVar(&all, "all", false, "all data planes of the group, and its own relays")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation of --all")
	a.GroupFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		req, whose, err := namedHolder(cmd, args, all, c.Group)
		if err != nil {
			return err
		}
		if all {
			if err := a.Confirm(yes, "revoke all certificates of group "+c.Group, c.Group, "muster certificate revoke --all -g "+cmdline.ShellQuote(c.Group)); err != nil {
				return err
			}
		}
		unknown := c.unknownHolder(cmd.Context(), req)
		if _, err := c.JoinTokens.RevokeCertificates(cmd.Context(), req); err != nil {
			return err
		}
		a.Say("The certificates of %s are revoked.", whose)
		if unknown {
			a.Say("The servers do not know %s: check the id with muster dp status.", whose)
		}
		return nil
	})
	return cmd
}

func certificateReadmitCommand(a *cmdline.App) *cobra.Command {
	var all bool
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "readmit (data-plane/ID | relay/ID | --all)",
		Short: "Let a data plane or relay renew its expired certificate",
		Long: `Let a data plane or relay renew its expired certificate, for a limited time. It proves that
it has the certificate's key, so it needs no join token and no restart: a running process
renews within 30 seconds. If it connects through a relay whose certificate has expired,
readmit that relay too. --all includes the group's own relays, but not shared ones.

A revoked certificate is never readmitted. Before you use --all, revoke the certificates of
machines that were lost or decommissioned.`,
		Example: `  muster certificate readmit data-plane/gw-1 -g edge
  muster certificate readmit relay/north
  muster certificate readmit --all -g edge --ttl 24h`,
		Args: holderArgs(&all),
	}
	cmd.Flags().BoolVar(&all, "all", false, "all data planes of the group, and its own relays")
	cmd.Flags().DurationVar(&ttl, "ttl", time.Hour, "how long the readmission lasts, at most 720h; 0 ends an earlier one with the same arguments")
	cmd.Flags().BoolP("yes", "y", false, "has no effect; accepted as for revoke")
	_ = cmd.Flags().MarkHidden("yes") // the flag exists
	a.GroupFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		holder, whose, err := namedHolder(cmd, args, all, c.Group)
		if err != nil {
			return err
		}
		resp, err := c.JoinTokens.ReadmitCertificates(cmd.Context(), &musterv1.ReadmitCertificatesRequest{
			Role: holder.GetRole(), Group: holder.GetGroup(), Id: holder.GetId(), All: all, Ttl: durationpb.New(ttl),
		})
		if err != nil {
			return err
		}
		if ttl == 0 {
			a.Say("The readmission of %s has ended.", whose)
			return nil
		}
		a.Say("The expired certificates of %s can be renewed until %s.", whose, resp.GetReadmission().GetUntil().AsTime().Format(time.RFC3339))
		if r := resp.GetRevocation(); r != nil {
			a.Say("Those that were revoked on %s stay revoked: their holder needs a new join token.", r.GetAt().AsTime().Format(time.RFC3339))
		}
		return nil
	})
	return cmd
}

// holderArgs accepts KIND/ID, or nothing with --all.
func holderArgs(all *bool) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if *all {
			return cmdline.NoArgs(cmd, args)
		}
		return cmdline.ExactArgs("KIND/ID")(cmd, args)
	}
}

// namedHolder returns whom the arguments name, and the same in words.
func namedHolder(cmd *cobra.Command, args []string, all bool, group string) (req *musterv1.RevokeCertificatesRequest, whose string, err error) {
	req = &musterv1.RevokeCertificatesRequest{All: all}
	if !all {
		role, id, _ := strings.Cut(args[0], "/")
		if req.Role, req.Id = joinRoles[role], id; req.Role == musterv1.JoinRole_JOIN_ROLE_UNSPECIFIED || id == "" {
			return nil, "", cmdline.Usagef("%q is not one of data-plane/ID, relay/ID, server/ID", args[0])
		}
	}
	whose = join.Subject{Role: req.Role, ID: req.Id}.Name()
	if all {
		whose = "all data planes and relays"
	}
	if all || req.Role == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE || cmd.Flags().Changed("group") {
		req.Group = group
		whose += " of group " + group
	}
	return req, whose, nil
}

// unknownHolder reports whether the servers have not seen the data plane of a request: after a mistyped
// id the stolen certificate still works.
func (c *client) unknownHolder(ctx context.Context, req *musterv1.RevokeCertificatesRequest) bool {
	if req.GetRole() != musterv1.JoinRole_JOIN_ROLE_DATA_PLANE {
		return false
	}
	seen, err := c.Fleet.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: req.GetGroup(), Ids: []string{req.GetId()}})
	return err == nil && len(seen.GetDataPlanes()) == 0
}

// revocationInfo is a revocation as commands show it.
type revocationInfo struct {
	Holder    string `json:"holder"`
	Group     string `json:"group,omitempty"`
	RevokedAt string `json:"revoked_at"`
	RevokedBy string `json:"revoked_by"`
	// Since is set if holders that were admitted before it are not revoked.
	Since string `json:"admitted_since,omitempty"`
}

func certificateRevocationsCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "revocations",
		Short:   "List certificate revocations",
		Example: "  muster certificate revocations\n  muster certificate revocations -g edge",
		Args:    cmdline.NoArgs,
	}
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		resp, err := c.JoinTokens.ListRevocations(cmd.Context(), &musterv1.ListRevocationsRequest{Group: a.Group})
		if err != nil {
			return err
		}
		infos := make([]revocationInfo, len(resp.GetRevocations()))
		for i, r := range resp.GetRevocations() {
			infos[i] = revocationInfo{join.Subject{Role: r.GetRole(), ID: r.GetId()}.Name(), r.GetGroup(), r.GetAt().AsTime().Format(time.RFC3339), r.GetBy(), ""}
			if r.Since != nil {
				infos[i].Since = r.GetSince().AsTime().Format(time.RFC3339)
			}
		}
		return a.Print(infos, func(t *cmdline.Table) {
			t.Header("HOLDER", "GROUP", "REVOKED", "BY")
			for _, i := range infos {
				if i.Since != "" {
					i.Holder += " admitted since " + i.Since
				}
				t.Row(i.Holder, cmdline.OrDash(i.Group), i.RevokedAt, i.RevokedBy)
			}
		})
	})
	return cmd
}
