package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
)

// revisionOf returns the group's current revision.
func (c *client) revisionOf(ctx context.Context) (uint64, error) {
	resp, err := c.GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.group})
	if err != nil {
		return 0, c.noGroup(err)
	}
	return resp.GetGroup().GetRevision(), nil
}

// commit sends one transaction. Problems are reported with their places in src, which may be nil.
func (c *client) commit(ctx context.Context, req *musterv1.CommitRequest, src *source) (*musterv1.CommitResponse, error) {
	req.Group = c.group
	req.RequestId = requestID()
	size := proto.Size(req)
	if err := checkSize(len(req.GetChanges()), size); err != nil {
		return nil, err
	}
	if err := c.checkServerLevel(ctx, req.GetChanges()); err != nil {
		return nil, err
	}
	send := c.Commit
	if size > admin.MaxRequest {
		send = c.commitInParts
	}
	resp, err := send(ctx, req)
	if err == nil {
		c.app.warn(src, resp, req.GetChanges())
		return resp, nil
	}
	if src != nil {
		err = src.explain(err, req.GetChanges())
	}
	return nil, c.conflict(ctx, err, req.ExpectedRevision)
}

// checkSize refuses a transaction that is too large for the servers.
func checkSize(changes, size int) error {
	if changes <= admin.MaxChanges && size <= admin.MaxTransaction {
		return nil
	}
	return &failure{
		err: fmt.Errorf("%s with %.1f MiB: one transaction can have at most %d changes and %d MiB; nothing was sent",
			plural(changes, "change"), float64(size)/(1<<20), admin.MaxChanges, admin.MaxTransaction>>20),
		code: exitInvalid,
		try:  "muster apply with a subset of the files at a time, then this command again: unchanged resources do not count",
	}
}

// commitInParts sends a transaction that is too large for one request. Like every write it has a
// request_id, so it can be repeated.
func (c *client) commitInParts(ctx context.Context, req *musterv1.CommitRequest, _ ...grpc.CallOption) (resp *musterv1.CommitResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.app.requestTimeout)
	defer cancel()
	err = c.servers.retry(ctx, func() error {
		stream, err := c.CommitInParts(ctx)
		if err != nil {
			return err
		}
		part := &musterv1.CommitRequest{
			Group: req.GetGroup(), ExpectedRevision: req.ExpectedRevision, Message: req.GetMessage(),
			RequestId: req.GetRequestId(), DryRun: req.GetDryRun(),
		}
		size := 0
		for i, change := range req.GetChanges() {
			part.Changes = append(part.Changes, change)
			if size += proto.Size(change); size < admin.MaxRequest/2 && i < len(req.GetChanges())-1 {
				continue
			}
			if stream.Send(&musterv1.CommitInPartsRequest{Part: part}) != nil {
				break // the answer says why
			}
			part, size = &musterv1.CommitRequest{}, 0
		}
		answer, err := stream.CloseAndRecv()
		resp = answer.GetCommit()
		return err
	})
	if status.Code(err) == codes.DeadlineExceeded && !serverAnswered(err) {
		return nil, silent(c.target, c.app.requestTimeout)
	}
	return resp, err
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
	}
	return &failure{err: err, code: exitNotFound, try: try}
}

// conflict lists the newer revisions when they are why a transaction was refused.
func (c *client) conflict(ctx context.Context, err error, expected *uint64) error {
	if status.Code(err) != codes.Aborted || expected == nil {
		return err
	}
	lines := []string{fmt.Sprintf("group %s is no longer at %s; nothing was changed", c.group, rev(*expected))}
	if resp, lerr := c.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: c.group, Limit: 10}); lerr == nil {
		for _, r := range resp.GetRevisions() {
			if r.GetRevision() > *expected {
				lines = append(lines, "  "+c.app.revisionLine(r))
			}
		}
	}
	return &failure{
		err:  errors.New(strings.Join(lines, "\n")),
		code: exitConflict,
		try:  "muster diff " + rev(*expected) + " -g " + shellQuote(c.group) + " to see what changed, then retry",
	}
}

// revisionLine describes a revision on one line.
func (a *app) revisionLine(r *musterv1.Revision) string {
	line := fmt.Sprintf("%s by %s, %s: %s", rev(r.GetRevision()), orDash(r.GetAuthor()), a.ago(r.GetCommittedAt()), summary(r.GetChanges()))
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
func (a *app) printChanges(group string, resp *musterv1.CommitResponse, called names, dryRun bool) error {
	return a.print(resp, changesTable(group, resp, called, dryRun))
}

func changesTable(group string, resp *musterv1.CommitResponse, called names, dryRun bool) func(*table) {
	return func(t *table) {
		for _, ch := range resp.GetChanges() {
			if ch.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
				t.text("%s %s", called.of(resource.KeyFromProto(ch.GetKey())), t.paint(changeColour(ch.GetResult()), strings.ToLower(short(ch.GetResult()))))
			}
		}
		if n := unchanged(resp.GetChanges()); n > 0 {
			t.text("%s unchanged", plural(n, "resource"))
		}
		if dryRun {
			t.text("group %s stays at %s (dry run)", group, rev(resp.GetRevision()))
			return
		}
		t.text("group %s → %s", group, rev(resp.GetRevision()))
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

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
