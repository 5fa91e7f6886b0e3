package cli

import (
	"context"
	"slices"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// This file adds to the results of apply and sync which names of their files have no certificate yet.

// uncertifiedNames are the claimed names for which a group serves a self-signed or expired certificate.
type uncertifiedNames struct {
	Names []string `json:"names_without_certificate,omitempty"`
}

// note returns "" without names.
func (u uncertifiedNames) note() string {
	if len(u.Names) == 0 {
		return ""
	}
	return "no certificate yet for " + firstOf(u.Names, maxUnissued)
}

func (u uncertifiedNames) addTo(t *cmdline.Table, group string) {
	if len(u.Names) > 0 {
		t.Text("%s; wait with: muster acme status --wait -g %s", u.note(), cmdline.ShellQuote(group))
	}
}

// noteClaims remembers the claims of files that were committed, and returns the names without a certificate. It returns none in a dry
// run, whose warnings have them, and in a release, which asks at its end.
func (c *client) noteClaims(ctx context.Context, files *apply.Source, w *writeFlags) uncertifiedNames {
	if w.dryRun {
		return uncertifiedNames{}
	}
	c.claims = map[claim.Claim]bool{}
	for _, r := range files.Resources {
		for _, one := range claim.Of(r.GetSsl()) {
			c.claims[one] = true
		}
	}
	if w.pass != onlyPass {
		return uncertifiedNames{}
	}
	return c.uncertified(ctx)
}

// uncertified asks about the claims that noteClaims has remembered. The change is committed, so a failure is only a warning.
func (c *client) uncertified(ctx context.Context) (u uncertifiedNames) {
	if len(c.claims) == 0 {
		return u
	}
	names, err := c.acmeNames(ctx, c.Group)
	if err != nil {
		c.App.Say("warning: cannot tell which names have no certificate yet: %s", cmdline.Message(err))
	}
	for _, n := range names {
		lacking := n.GetExpiresAt() == nil || n.GetState() == musterv1.AcmeState_ACME_STATE_EXPIRED
		if lacking && c.claims[claim.Claim{Issuer: n.GetIssuer(), Name: n.GetName()}] {
			u.Names = append(u.Names, n.GetName())
		}
	}
	slices.Sort(u.Names)
	return u
}

// printApplied is printChanges for the transaction of some files.
func (c *client) printApplied(ctx context.Context, files *apply.Source, resp *musterv1.CommitResponse, called display.Namer, w *writeFlags) error {
	uncertified := c.noteClaims(ctx, files, w)
	if len(uncertified.Names) == 0 {
		return printChanges(c.App, c.Group, resp, called, w.dryRun)
	}
	return c.App.Print(responseJSON{resp, uncertified}, func(t *cmdline.Table) {
		changesTable(c.Group, resp, called, w.dryRun)(t)
		uncertified.addTo(t, c.Group)
	})
}

// addUncertified completes the rows at the end of a release, because a later wave can bring the certificates of an earlier one.
func (r *groupRelease) addUncertified(ctx context.Context) {
	inParallel(ctx, parallelCalls, r.runs, func(g *groupRun) {
		g.row.uncertifiedNames = g.uncertified(ctx)
		if g.row.OK {
			g.row.Detail = joinDetails(g.row.Detail, g.row.note())
		}
	})
}
