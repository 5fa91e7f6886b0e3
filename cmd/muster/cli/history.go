package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

func historyCommand(a *cmdline.App) *cobra.Command {
	var limit uint32
	cmd := &cobra.Command{
		Use:   "history [KIND ID | KIND/ID]",
		Short: "List a group's revisions, newest first",
		Long: `List a group's revisions, newest first, or only those that changed one object, by its
id or name. The object may have been renamed or deleted since.`,
		Example:           "  muster history -g edge\n  muster history route/orders\n  muster history --limit 5 -o json",
		Args:              cobra.MaximumNArgs(2),
		ValidArgsFunction: completeResources(a),
	}
	cmd.Flags().Uint32Var(&limit, "limit", 0, "maximum number of revisions (default: all that are retained)")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		key, one, err := keyArgs(args)
		if err != nil {
			return err
		}
		req := &musterv1.ListRevisionsRequest{Group: c.Group, Limit: limit}
		if one { // only to tell which revisions are retained
			req.Limit, req.MaxChanges = 0, new(uint32)
		} else if len(args) > 0 {
			return &cmdline.UsageError{Err: fmt.Errorf("%q is not an object, such as route/orders", args[0]), Try: "muster history --help"}
		}
		resp, err := c.ListRevisions(cmd.Context(), req)
		if err != nil {
			return c.noGroup(err)
		}
		shown := resp.GetRevisions()
		if one {
			if shown, err = c.revisionsOf(cmd.Context(), key, int(limit)); err != nil {
				return err
			}
		}
		return a.Print(cmdline.Messages(shown), func(t *cmdline.Table) {
			naming, cancel := context.WithTimeout(cmd.Context(), 2*lookupTimeout)
			defer cancel()
			t.Header("REVISION", "WHEN", "AUTHOR", "CHANGES", "MESSAGE")
			for _, r := range shown {
				msg := r.GetMessage()
				if r.GetRollbackTo() != 0 {
					msg = fmt.Sprintf("(rollback to %s) %s", rev(r.GetRollbackTo()), msg)
				}
				if r.GetRollout() != nil {
					msg = fmt.Sprintf("(%s) %s", rolloutEvent(r.GetRollout()), c.rolloutNamer(naming, r.GetRollout().GetRollout()).In(msg))
				}
				t.Row(rev(r.GetRevision()), a.Env.Ago(r.GetCommittedAt()), cmdline.OrDash(r.GetAuthor()), summary(r.GetChanges()), msg)
			}
			if n := len(resp.GetRevisions()); n > 0 && n != int(req.GetLimit()) && state.RevisionsBetween(0, resp.GetRevisions()[n-1].GetRevision()) > 0 {
				a.Say("Revisions before %s are no longer retained; see --history-limit of muster group update.", rev(resp.GetRevisions()[n-1].GetRevision()))
			}
			if n := missingBetween(resp.GetRevisions()); n > 0 {
				a.Say("%s in between no longer retained: a full history drops bursts and endpoint changes first.", cmdline.Plural(n, "revision"))
			}
		})
	})
	return cmd
}

// revisionsOf returns up to limit (0: all) of the revisions that changed an object, each with only that change.
func (c *client) revisionsOf(ctx context.Context, key resource.Key, limit int) ([]*musterv1.Revision, error) {
	found, missing := c.find(ctx, key, 0, false)
	if missing == nil {
		return c.revisionsWithID(ctx, resource.KeyOf(found.GetResource()), limit)
	} else if status.Code(missing) != codes.NotFound {
		return nil, missing
	}
	if of, err := c.revisionsWithID(ctx, key, limit); err != nil || len(of) > 0 {
		return of, err
	}
	found, err := c.findFormer(ctx, key, c.noResource(missing, key))
	if err != nil {
		return nil, err
	}
	return c.revisionsWithID(ctx, resource.KeyOf(found.GetResource()), limit)
}

// revisionsWithID is revisionsOf for an id.
func (c *client) revisionsWithID(ctx context.Context, key resource.Key, limit int) ([]*musterv1.Revision, error) {
	resp, err := c.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: c.Group, Object: key.Proto(), Limit: uint32(limit)})
	return resp.GetRevisions(), err
}

// findFormer finds an object by a name that it had in a retained revision. If there is none, it returns notFound.
func (c *client) findFormer(ctx context.Context, key resource.Key, notFound error) (*musterv1.StoredResource, error) {
	resp, err := c.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: c.Group})
	if err != nil {
		return nil, err
	}
	var former []*musterv1.StoredResource
	var names display.Namer
	seen := map[resource.Key]bool{}
	for _, r := range resp.GetRevisions() {
		at := map[uint64][]resource.Key{} // the revision that has the object
		for _, change := range r.GetChanges() {
			changed, name := resource.KeyFromProto(change.GetKey()), change.GetKey().GetDisplayName()
			deleted := change.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_DELETED
			if changed.Kind != key.Kind || seen[changed] || !display.Derived(changed) || name == "" || !strings.HasSuffix(key.ID, name) {
				continue
			}
			revision := r.GetRevision()
			if seen[changed] = true; deleted {
				revision--
			}
			at[revision] = append(at[revision], changed)
		}
		for revision, keys := range at {
			stored, err := c.Fetch(ctx, revision, keys)
			if err != nil && status.Code(err) != codes.OutOfRange {
				return nil, err
			}
			for _, changed := range keys {
				if stored[changed] != nil {
					former = append(former, stored[changed])
				}
			}
			names = names.Or(c.namer(ctx, c.Group, revision))
		}
	}
	return choose(key, former, c.namer(ctx, c.Group).Or(names), notFound)
}

// missingBetween returns how many revisions a list, newest first, lacks between its first and last.
func missingBetween(revisions []*musterv1.Revision) (n int) {
	for i := 1; i < len(revisions); i++ {
		n += int(state.RevisionsBetween(revisions[i].GetRevision(), revisions[i-1].GetRevision()))
	}
	return n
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
