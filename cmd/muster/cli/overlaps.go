package cli

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/overlap"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// ownOverlaps warns of routes in the files that match the same requests.
func (s *source) ownOverlaps() resource.Problems {
	return s.overlaps(s.resources, func(resource.Key) bool { return true })
}

// overlaps warns of the routes among objects that match the same requests, if one of the two routes or
// of their services is written.
func (s *source) overlaps(objects []*musterv1.Resource, written func(resource.Key) bool) resource.Problems {
	pairs := overlap.Find(objects)
	if len(pairs) == 0 {
		return nil
	}
	called := namesOf(objects)
	var warnings resource.Problems
	for _, pair := range pairs {
		this, other := pair.Second, pair.First
		if !written(this.Key) && !written(this.Service) {
			this, other = other, this
		}
		if !written(this.Key) && !written(this.Service) {
			continue
		}
		warnings = append(warnings, at(resource.Problem{
			Path: fmt.Sprintf("uris[%d]", this.URI), Code: resource.CodeConflict, Warning: true,
			Message: fmt.Sprintf(overlap.Message, called.of(this.Key), called.of(other.Key)),
			Hint:    overlap.Hint,
		}, s.places[this.Key], this.Key))
	}
	return warnings
}

// warnOfOverlaps adds to src the overlaps that the written routes have in the group after the change.
func (d *difference) warnOfOverlaps(ctx context.Context, g group, src *source) error {
	written, gone := map[resource.Key]bool{}, map[resource.Key]bool{}
	for _, put := range d.Puts {
		if key := plan.Key(put); affectsMatching(key) {
			written[key] = true
		}
	}
	if len(written) == 0 {
		return nil
	}
	for _, del := range d.Deletions {
		gone[plan.Key(del)] = true
	}
	for _, r := range src.resources {
		gone[resource.KeyOf(r)] = true
	}
	objects := slices.Clone(src.resources)
	stays := func(sr *musterv1.StoredResource) bool {
		key := resource.KeyOf(sr.GetResource())
		return affectsMatching(key) && !gone[key]
	}
	if slices.ContainsFunc(d.stored, stays) {
		stored, _, err := g.list(ctx, d.revision, false, musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE)
		if status.Code(err) == codes.FailedPrecondition { // a newer release wrote one of them
			src.uncompared = err
		} else if err != nil {
			return err
		}
		for _, sr := range stored {
			if stays(sr) {
				objects = append(objects, sr.GetResource())
			}
		}
	}
	src.warnings = append(src.warnings, src.overlaps(objects, func(key resource.Key) bool { return written[key] })...)
	return nil
}

func affectsMatching(key resource.Key) bool {
	return key.Kind == musterv1.Kind_KIND_ROUTE || key.Kind == musterv1.Kind_KIND_SERVICE
}
