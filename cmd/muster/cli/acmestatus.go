package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// defaultAcmeWait allows for a wildcard and its apex, which wait for DNS in turn.
	defaultAcmeWait = 5 * time.Minute
	acmePoll        = 500 * time.Millisecond
	// maxUnissued bounds the names that an error lists.
	maxUnissued = 10
)

func acmeStatusCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the certificate of each name, and why one is missing",
		Long: `Show each name of the ssls with acme: pending until its first certificate arrives, issued,
failing if an order or a renewal fails, or expired. A failing name may still have a valid
certificate.

--wait waits until no name is pending and the connected data planes have the certificates.
Exit code 7 then means a timeout, or that a name is failing or expired. After "muster acme renew",
--wait waits for the result of that attempt.`,
		Example: `  muster acme status --wait
  muster acme status -A -o json`,
		Args: cmdline.NoArgs,
	}
	all := cmd.Flags().BoolP("all-groups", "A", false, "show the names of every group")
	wait := cmd.Flags().Bool("wait", false, "wait until no name is pending, and fail unless all are issued")
	timeout := cmd.Flags().Duration("timeout", defaultAcmeWait, "how long to wait")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.MarkFlagsMutuallyExclusive("all-groups", "group")
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		ctx, group, end := cmd.Context(), mark(!*all, c.Group), time.Now().Add(*timeout)
		names, err := c.acmeNames(ctx, group)
		for ; err == nil && *wait && slices.ContainsFunc(names, awaitsOrder) && time.Now().Before(end); names, err = c.acmeNames(ctx, group) {
			sleep.For(ctx, acmePoll) // the next call reports an interrupt
		}
		if err != nil {
			return err
		}
		if len(names) == 0 {
			a.Say("No ssl%s has acme.", mark(!*all, " of group "+c.Group))
		}
		err = a.Print(&musterv1.ListAcmeNamesResponse{Names: names}, func(t *cmdline.Table) { acmeTable(t, names, *all, a.Env.Now()) })
		if err != nil || !*wait {
			return err
		}
		if err := unissued(names, *all); err != nil {
			return err
		}
		for _, c.Group = range slices.Compact(each(names, (*musterv1.AcmeName).GetGroup)) {
			// The last response may have come at the end of the time.
			last, err := c.wait(ctx, &musterv1.WaitRequest{Group: c.Group, AckedPercent: 100, MinDataPlanes: new(uint32(0))}, max(time.Until(end), time.Second).Round(time.Second))
			if err != nil {
				return err
			}
			c.sayRefusing(last)
			c.sayOffline(last)
		}
		return nil
	})
	return cmd
}

// awaitsOrder reports whether a name is pending, or is overdue or expired and has an order that has not failed yet.
func awaitsOrder(n *musterv1.AcmeName) bool {
	return n.GetState() == musterv1.AcmeState_ACME_STATE_PENDING || strings.HasSuffix(n.GetReason(), claim.OrderDue) || strings.HasSuffix(n.GetReason(), claim.OrderRunning)
}

// acmeNames lists the claimed names of a group, or of all groups.
func (c *client) acmeNames(ctx context.Context, group string) (names []*musterv1.AcmeName, _ error) {
	for req := (&musterv1.ListAcmeNamesRequest{Group: group}); ; {
		resp, err := c.acme().ListAcmeNames(ctx, req)
		if err != nil {
			return nil, c.acmeError(err)
		}
		names = append(names, resp.GetNames()...)
		req.PageToken = resp.GetNextPageToken()
		if req.GetPageToken() == "" {
			return names, nil
		}
	}
}

func acmeState(n *musterv1.AcmeName) string { return strings.ToLower(cmdline.EnumName(n.GetState())) }

func acmeTable(t *cmdline.Table, names []*musterv1.AcmeName, withGroups bool, now time.Time) {
	row := func(group string, cells ...string) {
		if withGroups {
			cells = slices.Insert(cells, 0, group)
		}
		t.Row(cells...)
	}
	if len(names) > 0 {
		row("GROUP", "NAME", "ISSUER", t.Paint(cmdline.Plain, "STATE"), "EXPIRES", "NEXT ATTEMPT", "REASON")
	}
	for _, n := range names {
		colour, expires, next := cmdline.Red, selfSigned, "-"
		switch n.GetState() {
		case musterv1.AcmeState_ACME_STATE_ISSUED:
			colour = cmdline.Green
		case musterv1.AcmeState_ACME_STATE_PENDING:
			colour = cmdline.Yellow
		}
		if n.GetExpiresAt() != nil {
			expires = expiryText(n.GetExpiresAt().AsTime(), now)
		}
		if at := n.GetNextAttemptAt(); at != nil {
			next = "now"
			if at.AsTime().Sub(now) >= time.Second {
				next = "in " + cmdline.ShortDuration(at.AsTime().Sub(now))
			}
		}
		row(n.GetGroup(), n.GetName(), n.GetIssuer(), t.Paint(colour, acmeState(n)), expires, next, cmdline.OrDash(n.GetReason()))
	}
}

// unissued returns an error with the reasons unless all names are issued.
func unissued(names []*musterv1.AcmeName, withGroups bool) error {
	var lines []string
	for _, n := range names {
		if n.GetState() != musterv1.AcmeState_ACME_STATE_ISSUED {
			lines = append(lines, fmt.Sprintf("  %s%s is %s%s", n.GetName(), mark(withGroups, " in group "+n.GetGroup()), acmeState(n), mark(n.GetReason() != "", ": "+n.GetReason())))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	text := fmt.Sprintf("%d of %s not issued\n%s", len(lines), cmdline.Plural(len(names), "name"), strings.Join(lines[:min(len(lines), maxUnissued)], "\n"))
	return &cmdline.Failure{Err: errors.New(text), Code: cmdline.ExitTimeout, Try: "correct the cause; then wait for the next attempt, or run muster acme renew NAME"}
}
