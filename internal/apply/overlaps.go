package apply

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

// Overlaps warns of routes in the files that match the same requests.
func (s *Source) Overlaps() resource.Problems {
	return s.overlapsAmong(s.Resources, func(resource.Key) bool { return true })
}

// OverlapsOf warns of the overlaps that some routes and services have among the objects of a group.
func OverlapsOf(written, group []*musterv1.Resource) resource.Problems {
	keys := map[resource.Key]bool{}
	for _, r := range written {
		keys[resource.KeyOf(r)] = true
	}
	return new(Source).overlapsAmong(group, func(key resource.Key) bool { return keys[key] })
}

// overlapsAmong warns of the routes among objects that match the same requests, if one of the two routes or
// of their services is written.
func (s *Source) overlapsAmong(objects []*musterv1.Resource, written func(resource.Key) bool) resource.Problems {
	pairs := overlap.Find(objects)
	if len(pairs) == 0 {
		return nil
	}
	called := NamesOf(objects)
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
			Message: fmt.Sprintf(overlap.Message, called.Of(this.Key), called.Of(other.Key)),
			Hint:    overlap.Hint,
		}, s.places[this.Key], this.Key))
	}
	return warnings
}

// warnOfOverlaps adds to src the overlaps that the written routes have in the group after the change.
func (d *Difference) warnOfOverlaps(ctx context.Context, g Group, src *Source) error {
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
	for _, r := range src.Resources {
		gone[resource.KeyOf(r)] = true
	}
	objects := slices.Clone(src.Resources)
	stays := func(sr *musterv1.StoredResource) bool {
		key := resource.KeyOf(sr.GetResource())
		return affectsMatching(key) && !gone[key]
	}
	if slices.ContainsFunc(d.stored, stays) {
		stored, _, err := g.List(ctx, d.Revision, false, musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE)
		if status.Code(err) == codes.FailedPrecondition { // a newer release wrote one of them
			src.Uncompared = err
		} else if err != nil {
			return err
		}
		for _, sr := range stored {
			if stays(sr) {
				objects = append(objects, sr.GetResource())
			}
		}
	}
	src.Warnings = append(src.Warnings, src.overlapsAmong(objects, func(key resource.Key) bool { return written[key] })...)
	return nil
}

func affectsMatching(key resource.Key) bool {
	return key.Kind == musterv1.Kind_KIND_ROUTE || key.Kind == musterv1.Kind_KIND_SERVICE
}
