package apply

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Group is the group that files are compared with and committed to. Revision 0 is the current one.
type Group interface {
	// Digests lists the names and digests of all objects, and returns their revision.
	Digests(ctx context.Context, revision uint64) ([]*musterv1.StoredResource, uint64, error)
	// List returns the objects of some kinds (none: all) and their revision. Secrets are masked unless reveal is set.
	List(ctx context.Context, revision uint64, reveal bool, kinds ...musterv1.Kind) ([]*musterv1.StoredResource, uint64, error)
	// Fetch returns objects that exist at a revision, with masked secrets.
	Fetch(ctx context.Context, revision uint64, keys []resource.Key) (map[resource.Key]*musterv1.StoredResource, error)
	Level(context.Context) (level.Level, error)
	// RunningRollout returns nil if the group has none.
	RunningRollout(context.Context) (*musterv1.Rollout, error)
	// StagedDeletions returns the objects that a rollout deletes, which the candidate lacks.
	StagedDeletions(ctx context.Context, r *musterv1.Rollout, candidate []*musterv1.StoredResource) ([]*musterv1.Resource, error)
	// Transact sends a transaction. If the server refuses objects, it returns an [InvalidError] with their places in src.
	Transact(ctx context.Context, req *musterv1.CommitRequest, src *Source) (*musterv1.CommitResponse, error)
}

// Options describe the transaction of [Source.Apply] and [Source.ApplyValid].
type Options struct {
	// Request is the transaction without changes.
	Request *musterv1.CommitRequest
	// CheckBase returns an error if the transaction must not be based on the compared revision.
	CheckBase func(revision uint64) error
}

// Result is a committed transaction.
type Result struct {
	Response *musterv1.CommitResponse
	Names    Names

	// The other fields are set only by [Source.ApplyValid].

	// Skipped is the number of objects that are not applied as written, and Problems has the reasons.
	Skipped  int
	Problems resource.Problems
	// Closed are the keys of the closed objects that were written.
	Closed []resource.Key
	// NoneValid is set if every object of the files was skipped.
	NoneValid bool
}

// Apply commits the new and changed objects of the files. It does not retry after a conflict.
func (s *Source) Apply(ctx context.Context, g Group, opts Options) (*Result, error) {
	d, err := s.Compare(ctx, g, false)
	if err != nil {
		return nil, err
	}
	if opts.Request.GetNow() {
		if err := d.AbortRollout(ctx, g, nil); err != nil {
			return nil, err
		}
	}
	if err := opts.CheckBase(d.Revision); err != nil {
		return nil, err
	}
	resp, err := d.Commit(ctx, g, proto.CloneOf(opts.Request))
	if err != nil {
		return nil, err
	}
	return &Result{Response: resp, Names: d.Names}, nil
}
