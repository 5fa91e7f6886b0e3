package cli

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// difference holds the changes that make a group, at a revision, match the files. Only they are
// sent; the server lists a digest for each object.
type difference struct {
	*plan.Plan
	revision uint64
	// stored are the digests of the group at that revision.
	stored []*musterv1.StoredResource
	// called has the names of all these objects.
	called names
	// warnings are about what stays in the group although the files lack it.
	warnings resource.Problems
}

// digests lists the names and digests of the group's objects at a revision (0: the current one).
func (c *client) digests(ctx context.Context, revision uint64) ([]*musterv1.StoredResource, uint64, error) {
	return c.pages(ctx, plan.Digests(c.group, revision))
}

// fetch returns objects that exist at a revision, with masked secrets.
func (c *client) fetch(ctx context.Context, revision uint64, keys []resource.Key) (map[resource.Key]*musterv1.StoredResource, error) {
	const few = 16 // for more, listing their kinds takes fewer calls
	if len(keys) > few {
		var kinds []musterv1.Kind
		for _, key := range keys {
			if !slices.Contains(kinds, key.Kind) {
				kinds = append(kinds, key.Kind)
			}
		}
		stored, _, err := c.list(ctx, revision, false, kinds...)
		return plan.ByKey(stored), err
	}
	found := map[resource.Key]*musterv1.StoredResource{}
	for _, key := range keys {
		resp, err := c.GetResource(ctx, &musterv1.GetResourceRequest{Group: c.group, Key: key.Proto(), Revision: revision})
		if err != nil {
			return nil, err
		}
		found[key] = resp.GetResource()
	}
	return found, nil
}

// compare returns the difference between files and the group, optionally with deletions.
func (c *client) compare(ctx context.Context, src *source, deletions bool) (*difference, error) {
	stored, revision, err := c.digests(ctx, src.revision)
	if err != nil {
		return nil, err
	}
	d := &difference{revision: revision, stored: stored, called: namesOf(src.resources)}
	var deleted []*musterv1.Change
	if deletions {
		deleted = src.deletions(stored)
		held := plan.ByKey(stored)
		for _, sr := range stored {
			d.called.learn(sr.GetResource())
		}
		settings, none := resource.SettingsKey(), &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{}}}
		if _, declared := src.places[settings]; !declared && !src.foreign[settings] && held[settings] != nil && !plan.Holds(held[settings], none) {
			d.warnings = append(d.warnings, resource.Problem{
				Object: settings, Code: resource.CodeConflict, Warning: true,
				Message: "the files have no settings, so those of the group stay", Hint: "write `settings: {}` to reset them",
			})
		}
	}
	d.Plan = plan.New(src.resources, stored, deleted)
	return d, nil
}

// override prepares the difference for --now. Objects in prune that the files lack stay deleted; nil means none.
func (d *difference) override(ctx context.Context, c *client, src *source, prune *scope) error {
	r, err := c.runningRollout(ctx)
	if r == nil {
		return err
	}
	foreign := map[resource.Key]bool{}
	if prune != nil && prune.limits() {
		deleted, err := c.stagedDeletions(ctx, r, d.stored)
		if err != nil {
			return err
		}
		hasKind := prune.kindFilter(src)
		for _, object := range deleted {
			foreign[resource.KeyOf(object)] = !prune.owns(object) || !hasKind(object)
			d.called.learn(object)
		}
	}
	d.Override(r, d.stored, func(key resource.Key) bool {
		_, declared := src.places[key]
		return declared || prune == nil || foreign[key]
	})
	return nil
}

// commit sends the difference as one transaction, based on the compared revision.
func (d *difference) commit(ctx context.Context, c *client, src *source, expected *uint64, req *musterv1.CommitRequest) (*musterv1.CommitResponse, error) {
	if *expected != d.revision {
		return nil, c.conflict(ctx, status.Error(codes.Aborted, ""), expected)
	}
	req.ExpectedRevision = expected
	req.Changes = d.Changes()
	overlaps, err := d.overlaps(ctx, c, src)
	if err != nil {
		return nil, err
	}
	warned := *src
	warned.warnings = slices.Concat(src.warnings, d.warnings, overlaps)
	resp, err := c.commit(ctx, req, &warned)
	if err == nil {
		d.Complete(resp, req.GetDryRun())
	}
	return resp, err
}
