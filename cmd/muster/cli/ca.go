package cli

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/rotation"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func caCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ca",
		Short: "Rotate the cluster's built-in CA",
		Long: `Rotate the cluster's built-in CA: add a new one with rotate, wait until status lists nothing
that needs the old one, and end the trust in it with retire.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(caStatusCommand(a), caBundleCommand(a), caRotateCommand(a), caRetireCommand(a))
	return cmd
}

func (c *client) authority() musterv1.AuthorityServiceClient {
	return musterv1.NewAuthorityServiceClient(c.Servers)
}

func (c *client) caStatus(ctx context.Context) (*musterv1.AuthorityStatus, error) {
	resp, err := c.authority().GetAuthorityStatus(ctx, &musterv1.GetAuthorityStatusRequest{})
	return resp.GetStatus(), err
}

func caStatusCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "List the trusted CAs, and what still needs an old one",
		Example: "  muster ca status\n  muster ca status -o json",
		Args:    cmdline.NoArgs,
	}
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		now, err := c.caStatus(cmd.Context())
		if err != nil {
			return err
		}
		return printCAStatus(a, now)
	})
	return cmd
}

func caBundleCommand(a *cmdline.App) *cobra.Command {
	return &cobra.Command{
		Use:     "bundle",
		Short:   "Print the certificates of the trusted CAs, for --ca-file",
		Example: "  muster ca bundle > ca.new && mv ca.new ca.pem",
		Args:    cmdline.NoArgs,
		RunE: connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
			now, err := c.caStatus(cmd.Context())
			for _, ca := range now.GetAuthorities() {
				if err := pem.Encode(a.Env.Stdout, &pem.Block{Type: "CERTIFICATE", Bytes: ca.GetCertificate()}); err != nil {
					return err
				}
			}
			return err
		}),
	}
}

func caRotateCommand(a *cmdline.App) *cobra.Command {
	var certFile, keyFile string
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Add a new CA; the old one stays trusted until it is retired",
		Long: `Add a new CA. Servers, relays and data planes renew their certificates by themselves. Existing
certificates, join tokens and copies of ca.pem keep working until the old CA is retired.`,
		Example: "  muster ca rotate\n  muster ca rotate --new-cert-file ca.crt --new-key-file ca.key",
		Args:    cmdline.NoArgs,
	}
	cmd.Flags().StringVar(&certFile, "new-cert-file", "", "PEM certificate of the new CA (default: the cluster generates one)")
	cmd.Flags().StringVar(&keyFile, "new-key-file", "", "PEM key of the new CA")
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		req := &musterv1.RotateAuthorityRequest{}
		if (certFile == "") != (keyFile == "") {
			return cmdline.Usagef("--new-cert-file and --new-key-file must be set together")
		}
		if certFile != "" {
			given, err := join.ReadAuthority(a.Env.Path(certFile), a.Env.Path(keyFile), time.Now())
			if err == nil {
				req.Authority, err = given.Kept()
			}
			if err != nil {
				return &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid}
			}
		}
		resp, err := c.authority().RotateAuthority(cmd.Context(), req)
		if err != nil {
			return err
		}
		a.Say("The new CA is trusted. Give CLI users the output of muster ca bundle, and run muster ca retire when muster ca status lists nothing that needs the old CA.")
		return printCAStatus(a, resp.GetStatus())
	})
	return cmd
}

func caRetireCommand(a *cmdline.App) *cobra.Command {
	var force bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "retire",
		Short: "Stop trusting the old CA",
		Long: `Stop trusting the old CA. Its certificates are refused and their connections closed, and join
tokens that pin it are deleted. The command is refused while muster ca status lists something
that needs the old CA. It cannot see copies of ca.pem: replace them first, this command's too.

If the new CA is pending, the command makes it the signing CA and waits for the renewals. If
they take longer than --timeout, it exits with 7; run it again later.`,
		Example: "  muster ca retire\n  muster ca retire --force",
		Args:    cmdline.NoArgs,
	}
	cmd.Flags().BoolVar(&force, "force", false, "retire at once; sites that still need the old CA then need new join tokens")
	cmd.Flags().DurationVar(&timeout, "timeout", time.Minute, "how long to wait for the renewals after a pending CA has begun to sign")
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		ctx := cmd.Context()
		if err := c.checkTrustsNewest(ctx); err != nil && !force {
			return err
		}
		for deadline := time.Now().Add(timeout); ; {
			resp, err := c.authority().RetireAuthority(ctx, &musterv1.RetireAuthorityRequest{Force: force})
			if err != nil {
				return err
			}
			if len(resp.GetStatus().GetAuthorities()) == 1 {
				a.Say("Only one CA is trusted.")
				return printCAStatus(a, resp.GetStatus())
			}
			a.Say("The new CA now signs. Waiting for the renewals.")
			if err := c.awaitNoDependents(ctx, deadline); err != nil {
				return err
			}
		}
	})
	return cmd
}

// awaitNoDependents polls until nothing needs the old CA.
func (c *client) awaitNoDependents(ctx context.Context, deadline time.Time) error {
	poll := time.NewTicker(500 * time.Millisecond)
	defer poll.Stop()
	for {
		now, err := c.caStatus(ctx)
		if err != nil || len(now.GetDependents()) == 0 {
			return err
		}
		if time.Now().After(deadline) {
			return &cmdline.Failure{Err: fmt.Errorf("the old CA is still needed (%d in all) and stays trusted", len(now.GetDependents())), Code: cmdline.ExitTimeout, Try: "muster ca status; then muster ca retire"}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-poll.C:
		}
	}
}

// checkTrustsNewest returns an error if the retirement would lock this command out.
func (c *client) checkTrustsNewest(ctx context.Context) error {
	now, err := c.caStatus(ctx)
	if err != nil || len(now.GetAuthorities()) < 2 {
		return err
	}
	newest := now.GetAuthorities()[0]
	if second := now.GetAuthorities()[1]; second.GetState() == "pending" {
		newest = second
	}
	cert, err := x509.ParseCertificate(newest.GetCertificate())
	if err != nil {
		return fmt.Errorf("parse the new CA: %w", err)
	}
	if _, err := cert.Verify(x509.VerifyOptions{Roots: c.Roots}); err != nil {
		return &cmdline.Failure{Err: errors.New("the CA file of this command does not contain the new CA, so it could not connect after the retirement"),
			Code: cmdline.ExitConflict, Try: "muster ca bundle > ca.new, and replace the CA file with it"}
	}
	return nil
}

// caStatusInfo is the status of the CA as commands show it.
type caStatusInfo struct {
	Authorities []caInfo      `json:"authorities"`
	Dependents  []caDependent `json:"dependents"`
	ChangedAt   string        `json:"changed_at,omitempty"`
}

type caInfo struct {
	Fingerprint string `json:"fingerprint"`
	State       string `json:"state"`
	ExpiresAt   string `json:"expires_at"`
}

type caDependent struct {
	Kind    string `json:"kind"`
	Group   string `json:"group,omitempty"`
	ID      string `json:"id"`
	Offline bool   `json:"offline"`
	Reason  string `json:"reason"`
}

func printCAStatus(a *cmdline.App, now *musterv1.AuthorityStatus) error {
	info := caStatusInfo{Dependents: []caDependent{}}
	if now.GetChangedAt() != nil {
		info.ChangedAt = now.GetChangedAt().AsTime().Format(time.RFC3339)
	}
	for _, ca := range now.GetAuthorities() {
		cert, err := x509.ParseCertificate(ca.GetCertificate())
		if err != nil {
			return fmt.Errorf("parse a CA of the cluster: %w", err)
		}
		info.Authorities = append(info.Authorities, caInfo{hex.EncodeToString(rotation.Fingerprint(cert.Raw)), ca.GetState(), cert.NotAfter.Format(time.RFC3339)})
	}
	for _, d := range now.GetDependents() {
		info.Dependents = append(info.Dependents, caDependent{d.GetKind(), d.GetGroup(), d.GetId(), d.GetOffline(), d.GetReason()})
	}
	return a.Print(info, func(t *cmdline.Table) {
		t.Header("CA", "STATE", "EXPIRES")
		for _, ca := range info.Authorities {
			t.Row(ca.Fingerprint[:16], ca.State, ca.ExpiresAt)
		}
		if len(info.Authorities) == 1 {
			return
		}
		t.Text("")
		if len(info.Dependents) == 0 {
			t.Text("Nothing needs the old CA: run muster ca retire.")
			return
		}
		t.Header("NEEDS THE OLD CA", "GROUP", "OFFLINE", "REASON")
		for _, d := range info.Dependents {
			offline := "-"
			if d.Offline {
				offline = "yes"
			}
			t.Row(d.Kind+"/"+d.ID, cmdline.OrDash(d.Group), offline, d.Reason)
		}
	})
}
