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

	"github.com/musterhq/muster/internal/apply"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
	"github.com/musterhq/muster/server/auth"
)

// Transact sends one transaction. Problems are reported with their places in src, which may be nil.
func (c *client) Transact(ctx context.Context, req *musterv1.CommitRequest, src *apply.Source) (*musterv1.CommitResponse, error) {
	req.Group = c.group
	if src != nil && src.Uncompared != nil {
		c.app.say("The routes are not compared with those of the group: %s", message(src.Uncompared))
	}
	var aborted *musterv1.Rollout
	if req.GetNow() && !req.GetDryRun() {
		aborted, _ = c.RunningRollout(ctx) // only for the message
	}
	resp, err := c.api.Commit(ctx, req)
	if err == nil {
		c.warn(cmp.Or(src, &apply.Source{}), resp, req.GetChanges())
		if aborted != nil {
			c.app.say("Rollout %d has ended, and this change goes to all data planes.", aborted.GetId())
		}
		return resp, nil
	}
	if info, _ := detail[*errdetails.ErrorInfo](err); info.GetReason() == admin.ReasonRollout {
		r, _ := c.RunningRollout(ctx) // only for the names
		return nil, &failure{err: errors.New(c.rolloutNamer(ctx)(r, status.Convert(err).Message())), code: exitConflict}
	}
	if src != nil {
		err = explain(src, err, req.GetChanges())
	}
	return nil, c.conflict(ctx, err, req.ExpectedRevision)
}

// noGroup adds a suggestion to "not found": list the groups, or create one.
func (c *client) noGroup(err error) error {
	if status.Code(err) != codes.NotFound {
		return err
	}
	group := shellQuote(c.group)
	try := "muster get -g " + group
	if info, ok := detail[*errdetails.ErrorInfo](err); ok && info.GetReason() == admin.ReasonGroupNotFound {
		try = "muster group list; or muster group create " + group
		if !c.mayCreateGroups(context.Background()) { // --request-timeout bounds the call
			try = "muster group list, and select one of your groups with -g"
		}
	}
	return &failure{err: err, code: exitNotFound, try: try}
}

// mayCreateGroups returns false if the server says that the caller cannot create groups.
func (c *client) mayCreateGroups(ctx context.Context) bool {
	resp, err := c.access.CanI(ctx, &musterv1.CanIRequest{Verb: auth.Write, Kind: auth.KindGroup})
	return err != nil || resp.GetAllowed()
}

// overtakenError is a transaction that was refused because another came first.
type overtakenError struct{ error }

// conflict lists the newer revisions when they are why a transaction was refused.
func (c *client) conflict(ctx context.Context, err error, expected *uint64) error {
	if status.Code(err) != codes.Aborted || expected == nil {
		return err
	}
	lines := []string{fmt.Sprintf("group %s is no longer at %s; nothing was changed", c.group, rev(*expected))}
	if resp, lerr := c.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: c.group, Limit: 10}); lerr == nil {
		for _, r := range resp.GetRevisions() {
			if r.GetRevision() > *expected {
				lines = append(lines, "  "+revisionLine(c.app.env, r))
			}
		}
	}
	return &failure{
		err:  overtakenError{errors.New(strings.Join(lines, "\n"))},
		code: exitConflict,
		try:  "muster diff " + rev(*expected) + " -g " + shellQuote(c.group) + " to see what changed, then retry",
	}
}

// revisionLine describes a revision on one line.
func revisionLine(env environment, r *musterv1.Revision) string {
	line := fmt.Sprintf("%s by %s, %s: %s", rev(r.GetRevision()), orDash(r.GetAuthor()), env.ago(r.GetCommittedAt()), summary(r.GetChanges()))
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
			parts = append(parts, fmt.Sprintf("%d %s", n, strings.ToLower(short(r))))
		}
	}
	if len(parts) == 0 {
		return "no change"
	}
	return strings.Join(parts, ", ")
}

// printChanges prints `route/foo created` for each change, the number of unchanged objects and the
// group's revision.
func printChanges(a *app, group string, resp *musterv1.CommitResponse, called apply.Names, dryRun bool) error {
	return a.print(resp, changesTable(group, resp, called, dryRun))
}

func changesTable(group string, resp *musterv1.CommitResponse, called apply.Names, dryRun bool) func(*table) {
	return func(t *table) {
		for _, ch := range resp.GetChanges() {
			if ch.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
				t.text("%s %s", called.Of(resource.KeyFromProto(ch.GetKey())), t.paint(changeColour(ch.GetResult()), strings.ToLower(short(ch.GetResult()))))
			}
		}
		if n := unchanged(resp.GetChanges()); n > 0 {
			t.text("%s unchanged", plural(n, "resource"))
		}
		if dryRun {
			t.text("group %s stays at %s (dry run)", group, rev(resp.GetRevision()))
			if resp.GetRollout() != 0 {
				t.text("the change would start a rollout")
			}
			return
		}
		t.text("group %s → %s", group, rev(resp.GetRevision()))
		if id := resp.GetRollout(); id != 0 {
			t.text("rollout %d started; follow it with: muster rollout status --watch -g %s", id, shellQuote(group))
		}
	}
}

func changeColour(r musterv1.ChangeResult) string {
	switch r {
	case musterv1.ChangeResult_CHANGE_RESULT_CREATED:
		return green
	case musterv1.ChangeResult_CHANGE_RESULT_UPDATED:
		return yellow
	case musterv1.ChangeResult_CHANGE_RESULT_DELETED:
		return red
	}
	return plain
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
