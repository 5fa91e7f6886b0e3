package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
	"github.com/musterhq/muster/server/auth"
)

// Transact sends one transaction. read has the objects that it changes, and is nil without a comparison. Problems are reported with
// their places in src, which may be nil.
func (c *client) Transact(ctx context.Context, req *musterv1.CommitRequest, read plan.Versions, src *apply.Source) (*musterv1.CommitResponse, error) {
	req.Group, req.Owner, req.Lint, req.WholePriorities = c.Group, c.App.Owner, true, true
	if read != nil {
		expected, err := c.expect(ctx, read, req.GetChanges(), req.GetDryRun())
		if err != nil {
			return nil, err
		}
		req.ExpectedObjects = expected
	}
	var aborted *musterv1.Rollout
	if req.GetNow() && !req.GetDryRun() {
		aborted, _ = c.RunningRollout(ctx) // only for the message
	}
	resp, err := c.API.Commit(ctx, req)
	if err == nil {
		if req.GetDryRun() && req.ExpectedRevision != nil { // the objects that were not sent are known only at that revision
			resp.Revision = req.GetExpectedRevision()
		}
		c.warn(ctx, cmp.Or(src, &apply.Source{}), resp, req.GetChanges())
		if aborted != nil {
			c.App.Say("Rollout %d has ended, and this change goes to all data planes.", aborted.GetId())
		}
		return resp, nil
	}
	if info, _ := cmdline.Detail[*errdetails.ErrorInfo](err); info.GetReason() == admin.ReasonRollout {
		return nil, c.blocked(ctx, req, err)
	}
	if src != nil {
		err = c.explainTransaction(ctx, src, err, req.GetChanges())
	}
	return nil, c.conflict(ctx, err, req.ExpectedRevision)
}

// noGroup adds a suggestion to "not found": list the groups, or create one.
func (c *client) noGroup(err error) error {
	if status.Code(err) != codes.NotFound {
		return err
	}
	group := cmdline.ShellQuote(c.Group)
	try := "muster get -g " + group
	if info, ok := cmdline.Detail[*errdetails.ErrorInfo](err); ok && info.GetReason() == admin.ReasonGroupNotFound {
		try = "muster group list; or muster group create " + group
		if !c.mayCreateGroups(context.Background()) { // --request-timeout bounds the call
			try = "muster group list, and select one of your groups with -g"
		}
	}
	return &cmdline.Failure{Err: err, Code: cmdline.ExitNotFound, Try: try}
}

// mayCreateGroups returns false if the server says that the caller cannot create groups.
func (c *client) mayCreateGroups(ctx context.Context) bool {
	resp, err := c.Access.CanI(ctx, &musterv1.CanIRequest{Verb: auth.Write, Kind: auth.KindGroup})
	return err != nil || resp.GetAllowed()
}

// overtakenError is a transaction that was refused because another came first.
type overtakenError struct{ error }

// conflict lists the newer revisions when they are why a transaction was refused.
func (c *client) conflict(ctx context.Context, err error, expected *uint64) error {
	if status.Code(err) != codes.Aborted || expected == nil {
		return err
	}
	failure := c.newerRevisions(ctx, *expected)
	failure.Err = overtakenError{failure.Err}
	return failure
}

// newerRevisions returns the error for a transaction that is based on an outdated revision.
func (c *client) newerRevisions(ctx context.Context, expected uint64) *cmdline.Failure {
	lines := []string{fmt.Sprintf("group %s is no longer at %s; nothing was changed", c.Group, rev(expected))}
	if resp, lerr := c.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: c.Group, Limit: 10}); lerr == nil {
		for _, r := range resp.GetRevisions() {
			if r.GetRevision() > expected {
				lines = append(lines, "  "+revisionLine(c.App.Env, r))
			}
		}
	}
	return &cmdline.Failure{
		Err:  errors.New(strings.Join(lines, "\n")),
		Code: cmdline.ExitConflict,
		Try:  "muster diff " + rev(expected) + " -g " + cmdline.ShellQuote(c.Group) + " to see what changed, then retry",
	}
}

// revisionLine describes a revision on one line.
func revisionLine(env cmdline.Env, r *musterv1.Revision) string {
	line := fmt.Sprintf("%s by %s, %s: %s", rev(r.GetRevision()), cmdline.OrDash(r.GetAuthor()), env.Ago(r.GetCommittedAt()), summary(r.GetChanges()))
	if r.GetMessage() != "" {
		line += fmt.Sprintf(" %q", r.GetMessage())
	}
	return line
}

// summary counts changes by kind: `2 created, 1 deleted`.
func summary(changes []*musterv1.ResourceChange) string {
	var counts [5]int
	for _, ch := range changes {
		if r := int(ch.GetResult()); r < len(counts) {
			counts[r]++
		}
	}
	var parts []string
	for _, r := range []musterv1.ChangeResult{
		musterv1.ChangeResult_CHANGE_RESULT_CREATED,
		musterv1.ChangeResult_CHANGE_RESULT_UPDATED,
		musterv1.ChangeResult_CHANGE_RESULT_DELETED,
		musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED,
	} {
		if n := counts[r]; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, strings.ToLower(cmdline.EnumName(r))))
		}
	}
	if len(parts) == 0 {
		return "no change"
	}
	return strings.Join(parts, ", ")
}

// printChanges prints `route/foo created` for each change, the number of unchanged objects and the
// group's revision. called has the names that the response lacks; it may be nil.
func printChanges(a *cmdline.App, group string, resp *musterv1.CommitResponse, called display.Namer, dryRun bool) error {
	return a.Print(resp, changesTable(group, resp, called, dryRun))
}

func changesTable(group string, resp *musterv1.CommitResponse, called display.Namer, dryRun bool) func(*cmdline.Table) {
	called = display.Changes(resp.GetChanges()).Or(called)
	return func(t *cmdline.Table) {
		for _, ch := range resp.GetChanges() {
			if ch.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
				t.Text("%s %s", called.Of(resource.KeyFromProto(ch.GetKey())), t.Paint(changeColour(ch.GetResult()), strings.ToLower(cmdline.EnumName(ch.GetResult()))))
			}
		}
		if n := unchanged(resp.GetChanges()); n > 0 {
			t.Text("%s unchanged", cmdline.Plural(n, "resource"))
		}
		if dryRun {
			t.Text("group %s stays at %s (dry run)", group, rev(resp.GetRevision()))
			if resp.GetRollout() != 0 {
				t.Text("the change would start a rollout")
			}
			return
		}
		t.Text("group %s → %s", group, rev(resp.GetRevision()))
		if id := resp.GetRollout(); id != 0 {
			t.Text("rollout %d started; follow it with: muster rollout status --watch -g %s", id, cmdline.ShellQuote(group))
		}
	}
}

func changeColour(r musterv1.ChangeResult) string {
	switch r {
	case musterv1.ChangeResult_CHANGE_RESULT_CREATED:
		return cmdline.Green
	case musterv1.ChangeResult_CHANGE_RESULT_UPDATED:
		return cmdline.Yellow
	case musterv1.ChangeResult_CHANGE_RESULT_DELETED:
		return cmdline.Red
	}
	return cmdline.Plain
}

// unchanged counts the unchanged objects of a transaction.
func unchanged(changes []*musterv1.ResourceChange) (n int) {
	for _, ch := range changes {
		if ch.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			n++
		}
	}
	return n
}

// base returns the revision on which the transaction is based.
func (w *writeFlags) base(seen uint64) (*uint64, error) {
	if w.expected == "" {
		return &seen, nil
	}
	n, err := parseRev(w.expected)
	if err != nil {
		return nil, err
	}
	return &n, nil
}

// checkBase returns a conflict if --expected-revision is not the revision that was compared.
func (w *writeFlags) checkBase(ctx context.Context, c *client, compared uint64) error {
	expected, err := w.base(compared)
	if err != nil || *expected == compared {
		return err
	}
	return c.conflict(ctx, status.Error(codes.Aborted, ""), expected)
}
