package client

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// maxComparisons is how often Apply and Sync compare while other writers keep changing the group.
const maxComparisons = 5

// maxOvertakenBySecrets bounds the further comparisons after revisions that changed only secrets.
const maxOvertakenBySecrets = 50

// Options are those of Apply and Sync. The zero value is valid.
type Options struct {
	// Message is kept in the group's history.
	Message string
	// ExpectedRevision, if set, makes the call fail with ErrConflict unless the group is at this revision.
	// Otherwise, if another change comes first, the objects are compared again, five times in all. Then Apply sends
	// all objects regardless of the revision. Sync and Now fail if an object of their difference has changed.
	// Up to 50 comparisons that only new secrets or certificates have overtaken do not count.
	ExpectedRevision *uint64
	// DryRun checks everything and returns the changes with their objects, but commits nothing.
	DryRun bool
	// AllowEmpty lets Sync run without any object, which deletes all objects of the group.
	AllowEmpty bool
	// Rollout is a plan such as "5%:2m,100%" that stages the change, or "none". Default: the group's plan. If a
	// rollout starts, or a running one already stages these objects, the response has its id for WaitRollout.
	Rollout string
	// Now aborts the group's rollout, if it has one, and changes all data planes at once. It excludes a plan.
	Now bool
	// PassIdle lets the steps of a rollout pass without traffic. They still wait for approvals, for unmeasured changes
	// and while the cohort looks worse.
	PassIdle bool
}

// Apply creates and updates objects in one transaction, and leaves the group's other objects alone. Only the
// objects that differ are sent, and if none does, there is no new revision. The response has a change for
// each object, also for unchanged ones. The field of a warning starts with its object: "ssl/shop: cert".
//
// Urgent changes such as deleted credentials are committed even if a rollout refuses the others.
// The error is then still ErrConflict.
func (c *Client) Apply(ctx context.Context, group string, objects []*musterv1.Resource, opts Options) (*musterv1.CommitResponse, error) {
	return c.converge(ctx, group, objects, opts, applying)
}

// Sync is Apply that also deletes the group's other objects, in the same transaction. The group's settings
// stay unless objects has settings.
func (c *Client) Sync(ctx context.Context, group string, objects []*musterv1.Resource, opts Options) (*musterv1.CommitResponse, error) {
	if len(objects) == 0 && !opts.AllowEmpty {
		return nil, typed(ctx, status.Errorf(codes.InvalidArgument, "a sync without objects would empty group %s; set AllowEmpty if you mean it", group), nil)
	}
	return c.converge(ctx, group, objects, opts, syncing)
}

// Diff returns what Sync would change, with the objects before and after and their secrets masked. Unchanged
// objects are left out. To make exactly this change, pass the response's revision to Sync as
// Options.ExpectedRevision. Like a dry run, it needs the permission to write.
func (c *Client) Diff(ctx context.Context, group string, objects []*musterv1.Resource) (*musterv1.CommitResponse, error) {
	resp, err := c.converge(ctx, group, objects, Options{DryRun: true}, comparing)
	if err != nil {
		return nil, err
	}
	resp.Changes = slices.DeleteFunc(resp.Changes, func(ch *musterv1.ResourceChange) bool {
		return ch.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
	})
	return resp, nil
}

// purpose is the method for which objects are compared with a group.
type purpose int

const (
	applying purpose = iota
	syncing
	comparing
)

func (c *Client) converge(ctx context.Context, group string, objects []*musterv1.Resource, opts Options, why purpose) (*musterv1.CommitResponse, error) {
	wanted, keys := make([]*musterv1.Resource, len(objects)), make(map[resource.Key]bool, len(objects))
	for i, r := range objects {
		if r.GetKind() == nil {
			return nil, typed(ctx, status.Errorf(codes.InvalidArgument, "objects[%d] is empty", i), nil)
		}
		wanted[i] = proto.CloneOf(r)
		resource.Normalize(wanted[i])
		key := resource.KeyOf(wanted[i])
		if keys[key] && key.ID == "" {
			return nil, typed(ctx, status.Errorf(codes.InvalidArgument, "objects[%d] has no id; %s", i, idHint), nil)
		}
		if keys[key] { // the server would see only the one that differs
			return nil, typed(ctx, status.Errorf(codes.InvalidArgument, "%s is given twice", key), nil)
		}
		keys[key] = true
	}
	keep := func(key resource.Key) bool { return why == applying || keys[key] }
	digests := plan.Digests(group, 0)
	if why == applying {
		digests = plan.Digests(group, 0, wanted...)
	}
	for n, spared := 1, 0; ; {
		stored, err := c.List(ctx, digests)
		if err != nil {
			return nil, err
		}
		resp, err := c.compareAndCommit(ctx, group, wanted, stored, keep, opts, why, n == maxComparisons)
		if e, _ := errors.AsType[*Error](err); e == nil || e.Reason != "REVISION_CONFLICT" || opts.ExpectedRevision != nil {
			return resp, err
		}
		if _, only := failover.OnlySecretsSince(ctx, c, group, stored.GetRevision()); only && spared < maxOvertakenBySecrets {
			spared++
		} else if n++; n > maxComparisons {
			return resp, err
		}
	}
}

func (c *Client) compareAndCommit(
	ctx context.Context, group string, wanted []*musterv1.Resource, stored *musterv1.ListResourcesResponse, keep func(resource.Key) bool, opts Options, why purpose, last bool,
) (*musterv1.CommitResponse, error) {
	prune, revision := why != applying, stored.GetRevision()
	if want := opts.ExpectedRevision; want != nil && *want != revision {
		return nil, &Error{Reason: "REVISION_CONFLICT", kind: ErrConflict, cause: status.Errorf(codes.Aborted, "group %s is at revision %d, not %d", group, revision, *want)}
	}
	p := plan.New(wanted, stored.GetResources(), plan.Deletions(stored.GetResources(), keep))
	newest, err := musterv1.NewRolloutServiceClient(c).GetRollout(ctx, &musterv1.GetRolloutRequest{Group: group})
	if err != nil {
		return nil, err
	}
	rollout := newest.GetRollout()
	if opts.Now {
		p.Override(rollout, stored.GetResources(), keep)
	}
	req := &musterv1.CommitRequest{
		Group: group, Changes: p.Changes(), ExpectedRevision: &revision, Message: opts.Message, DryRun: opts.DryRun, Rollout: opts.Rollout, Now: opts.Now,
		CompareOnly: why == comparing, PassIdle: opts.PassIdle,
	}
	if last && !prune && !opts.Now { // other writers are faster: send all objects, and let the server compare
		p = plan.New(wanted, nil, nil)
		req.Changes, req.ExpectedRevision = p.Changes(), nil
	} else if last {
		req.ExpectedObjects = p.Versions(stored.GetResources()).Expected()
	}
	resp, err := c.Commit(ctx, req)
	if err != nil {
		return nil, c.commitUrgent(ctx, req, err)
	}
	p.Complete(resp, opts.DryRun)
	if opts.DryRun { // the objects that were not sent are known only at this revision
		resp.Revision = revision
	}
	mayStage := !opts.Now && !opts.DryRun
	earlierRuns := resp.Rollout == 0 && rollout.GetEndedRevision() == 0
	if mayStage && earlierRuns && (prune || plan.Stages(rollout, resp.GetChanges())) {
		resp.Rollout = rollout.GetId() // a repeated call changes nothing, but only a cohort serves its objects yet
	}
	for _, w := range resp.GetWarnings() {
		if key, path := plan.Locate(w.GetField(), req.Changes); key != (resource.Key{}) {
			w.Field = key.String() + ": " + path
		}
	}
	return resp, nil
}
