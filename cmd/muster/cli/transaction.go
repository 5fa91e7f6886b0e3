package cli

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// group is the group that files are compared with and committed to. Revision 0 is the current one.
type group interface {
	// digests lists the names and digests of all objects, and returns their revision.
	digests(ctx context.Context, revision uint64) ([]*musterv1.StoredResource, uint64, error)
	// list returns the objects of some kinds (none: all) and their revision. Secrets are masked unless reveal is set.
	list(ctx context.Context, revision uint64, reveal bool, kinds ...musterv1.Kind) ([]*musterv1.StoredResource, uint64, error)
	// fetch returns objects that exist at a revision, with masked secrets.
	fetch(ctx context.Context, revision uint64, keys []resource.Key) (map[resource.Key]*musterv1.StoredResource, error)
	groupLevel(context.Context) (level.Level, error)
	// runningRollout returns nil if the group has none.
	runningRollout(context.Context) (*musterv1.Rollout, error)
	// stagedDeletions returns the objects that a rollout deletes, which the candidate lacks.
	stagedDeletions(ctx context.Context, r *musterv1.Rollout, candidate []*musterv1.StoredResource) ([]*musterv1.Resource, error)
	// commit sends a transaction. If the server refuses objects, it returns an [invalidError] with their places in src.
	commit(ctx context.Context, req *musterv1.CommitRequest, src *source) (*musterv1.CommitResponse, error)
}

// applyOptions describe the transaction of [Source.Apply] and [Source.ApplyValid].
type applyOptions struct {
	// request is the transaction without changes.
	request *musterv1.CommitRequest
	// checkBase returns an error if the transaction must not be based on the compared revision.
	checkBase func(revision uint64) error
}

// applyResult is a committed transaction.
type applyResult struct {
	response *musterv1.CommitResponse
	called   names

	// The other fields are set only by [Source.ApplyValid].

	// skipped is the number of objects that are not applied as written, and Problems has the reasons.
	skipped  int
	problems resource.Problems
	// closed are the keys of the closed objects that were written.
	closed []resource.Key
	// noneValid is set if every object of the files was skipped.
	noneValid bool
}

// apply commits the new and changed objects of the files. It does not retry after a conflict.
func (s *source) apply(ctx context.Context, g group, opts applyOptions) (*applyResult, error) {
	d, err := s.compare(ctx, g, false)
	if err != nil {
		return nil, err
	}
	if opts.request.GetNow() {
		if err := d.override(ctx, g, nil); err != nil {
			return nil, err
		}
	}
	if err := opts.checkBase(d.revision); err != nil {
		return nil, err
	}
	resp, err := d.commit(ctx, g, proto.CloneOf(opts.request))
	if err != nil {
		return nil, err
	}
	return &applyResult{response: resp, called: d.called}, nil
}
