package apply

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Difference holds the changes that make a group, at a revision, match the files. Only they are
// sent; the server lists a digest for each object.
type Difference struct {
	*plan.Plan
	src      *Source
	Revision uint64
	// stored are digests at that revision: of the whole group with deletions, else at least of the objects of the files.
	stored []*musterv1.StoredResource
	// Names has the names of all these objects.
	Names display.Namer
	// warnings are about what stays in the group although the files lack it.
	warnings resource.Problems
}

// ErrOvertaken says that somebody has changed an object while it was compared. A new attempt may succeed.
var ErrOvertaken = errors.New("another write has changed the same objects during the comparison; nothing was changed")

// digestsOf lists the current digests of at least some objects (none: all). It does not ask for the revision of an earlier listing,
// which a busy group may have dropped from its history. Instead it leaves out the objects that are new since then, and returns
// [ErrOvertaken] if the files declare a changed one, or with deletions if they could delete it.
func (s *Source) digestsOf(ctx context.Context, g Group, of []*musterv1.Resource, deletions bool) ([]*musterv1.StoredResource, error) {
	stored, revision, err := g.Digests(ctx, 0, of...)
	if err != nil {
		return nil, err
	}
	if s.seen == nil {
		s.seen, s.revision = plan.ByKey(stored), revision
	}
	if revision == s.revision {
		return stored, nil
	}
	held := plan.ByKey(stored)
	changed := func(key resource.Key) bool { return held[key].GetRevision() != s.seen[key].GetRevision() }
	for _, r := range s.Resources {
		if changed(resource.KeyOf(r)) {
			return nil, ErrOvertaken
		}
	}
	for key := range s.seen {
		if deletions && !s.foreign[key] && changed(key) {
			return nil, ErrOvertaken
		}
	}
	return slices.DeleteFunc(stored, func(sr *musterv1.StoredResource) bool { return s.seen[resource.KeyOf(sr.GetResource())] == nil }), nil
}

// Compare returns the difference between files and the group, optionally with deletions.
func (s *Source) Compare(ctx context.Context, g Group, deletions bool) (*Difference, error) {
	of := s.Resources
	if deletions {
		of = nil
	}
	stored, err := s.digestsOf(ctx, g, of, deletions)
	if err != nil {
		return nil, err
	}
	d := &Difference{src: s, Revision: s.revision, stored: stored, Names: s.Names().Or(display.Stored(stored))}
	var deleted []*musterv1.Change
	if deletions {
		deleted = s.deletions(stored)
		held := plan.ByKey(stored)
		settings, none := resource.SettingsKey(), &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{}}}
		if _, declared := s.places[settings]; !declared && !s.foreign[settings] && held[settings] != nil && !plan.Holds(held[settings], none) {
			d.warnings = append(d.warnings, resource.Problem{
				Object: settings, Code: resource.CodeConflict, Warning: true,
				Message: "the files have no settings, so those of the group stay", Hint: "write `settings: {}` to reset them",
			})
		}
	}
	d.Plan = plan.New(s.Resources, stored, deleted)
	d.Nest(s.nesting, stored)
	return d, nil
}

// AbortRollout prepares the difference for a transaction that aborts the running rollout. Objects that the rollout
// deletes stay deleted if they are in prune, which may be nil, and not in the files.
func (d *Difference) AbortRollout(ctx context.Context, g Group, prune *Scope) error {
	r, err := g.RunningRollout(ctx)
	if r == nil {
		return err
	}
	foreign := map[resource.Key]bool{}
	if prune != nil && prune.Limits() {
		deleted, err := g.StagedDeletions(ctx, r, d.stored)
		if err != nil {
			return err
		}
		hasKind := prune.kindFilter(d.src)
		for _, object := range deleted {
			foreign[resource.KeyOf(object)] = !prune.Owns(object) || !hasKind(object)
		}
		d.Names = d.Names.Or(display.Resources(deleted))
	}
	d.Override(r, d.stored, func(key resource.Key) bool {
		_, declared := d.src.places[key]
		return declared || prune == nil || foreign[key]
	})
	d.Nest(d.src.nesting, d.stored)
	return nil
}

// Commit sends the difference as one transaction, based on the compared revision. req has its options.
func (d *Difference) Commit(ctx context.Context, g Group, req *musterv1.CommitRequest) (*musterv1.CommitResponse, error) {
	req.ExpectedRevision, req.Changes = &d.Revision, d.Changes()
	warned := *d.src
	warned.Warnings = slices.Concat(d.src.Warnings, d.warnings)
	resp, err := g.Transact(ctx, req, d.Versions(d.stored), &warned)
	if err == nil {
		d.Complete(resp, req.GetDryRun())
	}
	return resp, err
}

// deletions returns the deletions of stored resources that are missing in the files.
func (s *Source) deletions(stored []*musterv1.StoredResource) []*musterv1.Change {
	return plan.Deletions(stored, func(key resource.Key) bool {
		_, declared := s.places[key]
		return declared || s.foreign[key]
	})
}

// Group is the group that files are compared with and committed to. Revision 0 is the current one.
type Group interface {
	// Digests lists the names and digests of at least some objects (none: all), and returns their revision.
	Digests(ctx context.Context, revision uint64, of ...*musterv1.Resource) ([]*musterv1.StoredResource, uint64, error)
	// List returns the objects of some kinds (none: all) and their revision. Secrets are masked unless reveal is set.
	List(ctx context.Context, revision uint64, reveal bool, kinds ...musterv1.Kind) ([]*musterv1.StoredResource, uint64, error)
	// Versions is List for at least the stored versions of some objects (none: all), with masked secrets.
	Versions(ctx context.Context, of ...*musterv1.Resource) ([]*musterv1.StoredResource, uint64, error)
	// Fetch returns objects that exist at a revision, with masked secrets.
	Fetch(ctx context.Context, revision uint64, keys []resource.Key) (map[resource.Key]*musterv1.StoredResource, error)
	// RunningRollout returns nil if the group has none.
	RunningRollout(context.Context) (*musterv1.Rollout, error)
	// StagedDeletions returns the objects that a rollout deletes, which the candidate lacks.
	StagedDeletions(ctx context.Context, r *musterv1.Rollout, candidate []*musterv1.StoredResource) ([]*musterv1.Resource, error)
	// Transact sends a transaction. read has the objects that it changes, and is nil without a comparison. If the server refuses
	// objects, it returns an [InvalidError] with their places in src.
	Transact(ctx context.Context, req *musterv1.CommitRequest, read plan.Versions, src *Source) (*musterv1.CommitResponse, error)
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
	Names    display.Namer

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

// Put commits all objects of the files without a comparison, which saves a call if they are few. The server finds those that
// are unchanged, and refuses to give an existing one an owner.
func (s *Source) Put(ctx context.Context, g Group, opts Options) (*Result, error) {
	req := proto.CloneOf(opts.Request)
	puts := plan.New(s.Resources, nil, nil)
	puts.Nest(s.nesting, nil)
	req.Changes = puts.Changes()
	resp, err := g.Transact(ctx, req, nil, s)
	return &Result{Response: resp, Names: s.Names()}, err
}
