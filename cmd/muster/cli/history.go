package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func historyCommand(a *cmdline.App) *cobra.Command {
	var limit uint32
	cmd := &cobra.Command{
		Use:     "history",
		Short:   "List a group's revisions, newest first",
		Example: "  muster history -g edge\n  muster history --limit 5 -o json",
		Args:    cmdline.NoArgs,
	}
	cmd.Flags().Uint32Var(&limit, "limit", 0, "maximum number of revisions (default: all that are retained)")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		resp, err := c.ListRevisions(cmd.Context(), &musterv1.ListRevisionsRequest{Group: c.Group, Limit: limit})
		if err != nil {
			return c.noGroup(err)
		}
		return a.Print(cmdline.Messages(resp.GetRevisions()), func(t *cmdline.Table) {
			named := c.rolloutNamer(cmd.Context())
			t.Header("REVISION", "WHEN", "AUTHOR", "CHANGES", "MESSAGE")
			for _, r := range resp.GetRevisions() {
				msg := r.GetMessage()
				if r.GetRollbackTo() != 0 {
					msg = fmt.Sprintf("(rollback to %s) %s", rev(r.GetRollbackTo()), msg)
				}
				if r.GetRollout() != nil {
					msg = fmt.Sprintf("(%s) %s", rolloutEvent(r.GetRollout()), named(r.GetRollout().GetRollout(), msg))
				}
				t.Row(rev(r.GetRevision()), a.Env.Ago(r.GetCommittedAt()), cmdline.OrDash(r.GetAuthor()), summary(r.GetChanges()), msg)
			}
			if n := len(resp.GetRevisions()); n > 0 && n != int(limit) && resp.GetRevisions()[n-1].GetRevision() > 1 {
				a.Say("Revisions before %s are no longer retained; see --history-limit of muster group update.", rev(resp.GetRevisions()[n-1].GetRevision()))
			}
			if n := missingBetween(resp.GetRevisions()); n > 0 {
				a.Say("%s in between no longer retained: a full history drops bursts and endpoint changes first.", cmdline.Plural(n, "revision"))
			}
		})
	})
	return cmd
}

// missingBetween returns how many revisions a list, newest first, lacks between its first and last.
func missingBetween(revisions []*musterv1.Revision) int {
	if len(revisions) == 0 {
		return 0
	}
	return int(revisions[0].GetRevision()-revisions[len(revisions)-1].GetRevision()) + 1 - len(revisions)
}

// completeRevisions completes the latest revisions, with a summary of each.
func completeRevisions(a *cmdline.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		revisions, directive := a.Complete(func(c *cmdline.Conn) ([]string, error) {
			resp, err := c.ListRevisions(cmd.Context(), &musterv1.ListRevisionsRequest{Group: c.Group, Limit: 20, Stale: true})
			return each(resp.GetRevisions(), func(r *musterv1.Revision) string {
				return rev(r.GetRevision()) + "\t" + strings.TrimSpace(summary(r.GetChanges())+" "+r.GetMessage())
			}), err
		})
		return revisions, directive | cobra.ShellCompDirectiveKeepOrder
	}
}

// noRevision adds a suggestion to an error about a revision that does not exist or is no longer
// kept.
func (c *client) noRevision(err error) error {
	missing := false
	switch status.Code(err) {
	case codes.NotFound:
		return c.noGroup(err)
	case codes.OutOfRange:
		missing = true
	case codes.InvalidArgument:
		bad, _ := cmdline.Detail[*errdetails.BadRequest](err)
		for _, v := range bad.GetFieldViolations() {
			switch v.GetField() {
			case "revision", "from", "to", "to_revision", "rollback_to":
				missing = true
			}
		}
	}
	if !missing {
		return err
	}
	return &cmdline.Failure{Err: err, Code: cmdline.ExitNotFound, Try: "muster history -g " + cmdline.ShellQuote(c.Group)}
}
