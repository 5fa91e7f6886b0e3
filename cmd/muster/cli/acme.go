package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
)

func acmeCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "acme",
		Short: "Show and manage the certificates that the servers obtain",
		Long: `The servers obtain and renew a certificate for each name of an ssl with acme. Its value is an
issuer in the servers' secrets file.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(acmeStatusCommand(a), acmeRenewCommand(a), acmeExportCommand(a), acmeResetCommand(a), acmeForgetCommand(a))
	return cmd
}

func (c *client) acme() musterv1.AcmeServiceClient { return musterv1.NewAcmeServiceClient(c.Servers) }

// acmeError explains an error of AcmeService, which may be nil.
func (c *client) acmeError(err error) error {
	if failover.Info(err).GetReason() == admin.ReasonGroupNotFound {
		return c.noGroup(err)
	}
	return err
}

func acmeRenewCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "renew NAME",
		Short: "Order a name's certificate now",
		Long: `Order a certificate for a name now, for example after correcting its DNS record. You need the
right to write an ssl that has the name. It is accepted once an hour for each name, and after
each of its first four failures in a row, but not while the CA has asked for a pause.`,
		Example: `  muster acme renew shop.example.com -g edge`,
		Args:    cmdline.ExactArgs("NAME"),
	}
	a.OwnerFlag(cmd, "owner of the ssl")
	a.GroupFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		if _, err := c.acme().RenewAcmeName(cmd.Context(), &musterv1.RenewAcmeNameRequest{Group: c.Group, Name: args[0], Owner: a.Owner}); err != nil {
			return c.acmeError(err)
		}
		return a.Print(nil, func(t *cmdline.Table) {
			t.Text("a certificate for %s will be ordered now; see: muster acme status -g %s", args[0], cmdline.ShellQuote(c.Group))
		})
	})
	return cmd
}

func acmeExportCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Print the ssls with their certificates and keys in place of acme",
		Long: `Print the group's ssls that have acme, with their current certificates and private keys in its
place. Applying the file replaces those ssls, and nothing renews them afterwards. It needs the
role admin for all groups.`,
		Example: `  muster acme export -g edge | muster apply - -g edge
  muster acme export --owner shop | muster apply - --owner shop`,
		Args: cmdline.NoArgs,
	}
	a.OwnerFlag(cmd, "export the ssls of this owner (default: those without one)")
	a.GroupFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		resp, err := c.acme().ExportAcmeSsls(cmd.Context(), &musterv1.ExportAcmeSslsRequest{Group: c.Group})
		if err != nil {
			return c.acmeError(err)
		}
		var ssls []*musterv1.Resource
		others, exported := map[string]bool{}, map[string]bool{}
		for _, r := range resp.GetSsls() {
			if name := owner.Of(r); name == a.Owner {
				ssls = append(ssls, r)
				for _, sni := range r.GetSsl().GetSnis() {
					exported[strings.ToLower(sni)] = true
				}
			} else if a.Owner == "" { // one apply cannot write the objects of several owners
				others[name] = true
			}
		}
		if len(others) > 0 {
			a.Say("Without the ssls of the owners %q; export them with --owner.", slices.Sorted(maps.Keys(others)))
		}
		if len(ssls) == 0 {
			a.Say("Group %s has no ssl with acme to export.", c.Group)
		}
		for _, name := range resp.GetSelfSignedNames() {
			if exported[strings.ToLower(name)] {
				a.Say("warning: %s has only a self-signed certificate, which clients refuse", name)
			}
		}
		data, err := resource.Encoder{IDs: true}.File(ssls)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(a.Env.Stdout, "# Group %s, written by muster acme export. It has private keys.\n%s", c.Group, data)
		return err
	})
	return cmd
}

func acmeResetCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reset ISSUER",
		Short: "Replace an issuer's account",
		Long: `Deactivate an issuer's account at its CA, and create a new one. Do this if its key has leaked,
as with a backup: whoever has the key can get certificates until then. The certificates stay.
If the CA refuses the new account, the command fails with its reason, and the servers keep
trying. It needs the role admin for all groups.`,
		Example: `  muster acme reset le`,
		Args:    cmdline.ExactArgs("ISSUER"),
	}
	yes := cmd.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		issuer := strings.TrimPrefix(args[0], "acme/")
		if err := a.Confirm(*yes, "deactivate the account of issuer "+issuer, issuer, "muster acme reset "+cmdline.ShellQuote(issuer)); err != nil {
			return err
		}
		// A slow CA must not make the call go to the next server too: a second reset could use up the key for an account's binding.
		err := failover.Call(cmd.Context(), c.Servers, 0, func(ctx context.Context, server grpc.ClientConnInterface, _ grpc.CallOption) error {
			_, err := musterv1.NewAcmeServiceClient(server).ResetAcmeAccount(ctx, &musterv1.ResetAcmeAccountRequest{Issuer: issuer})
			return err
		})
		if err != nil {
			return c.acmeError(err)
		}
		return a.Print(nil, func(t *cmdline.Table) { t.Text("the account of issuer %s is replaced", issuer) })
	})
	return cmd
}

func acmeForgetCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "forget ISSUER",
		Short: "Delete an issuer's certificates that no ssl uses",
		Long: `Delete the certificates, keys and failures of an issuer's names that no ssl has any more, and
its account if no name is left. A name that comes back is ordered again, which counts against
the CA's limits. It needs the role admin for all groups.`,
		Example: `  muster acme forget le`,
		Args:    cmdline.ExactArgs("ISSUER"),
	}
	yes := cmd.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		ctx, issuer := cmd.Context(), strings.TrimPrefix(args[0], "acme/")
		records := func(resp *musterv1.ForgetAcmeRecordsResponse) string {
			what := "the records of " + cmdline.Plural(int(resp.GetForgotten()), "name")
			return what + mark(resp.GetClaimed() == 0, " and the account") + " of issuer " + issuer
		}
		resp, err := c.acme().ForgetAcmeRecords(ctx, &musterv1.ForgetAcmeRecordsRequest{Issuer: issuer, DryRun: !*yes})
		if err == nil && !*yes {
			if err := a.Confirm(false, "delete "+records(resp), issuer, "muster acme forget "+cmdline.ShellQuote(issuer)); err != nil {
				return err
			}
			resp, err = c.acme().ForgetAcmeRecords(ctx, &musterv1.ForgetAcmeRecordsRequest{Issuer: issuer})
		}
		if err != nil {
			return c.acmeError(err)
		}
		if n := int(resp.GetClaimed()); n > 0 {
			a.Say("The account stays, because ssls still have %s; see muster acme status -A.", cmdline.Plural(n, "name"))
		}
		return a.Print(resp, func(t *cmdline.Table) { t.Text("deleted %s", records(resp)) })
	})
	return cmd
}
