package admin

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// withOverlaps adds the warnings of CommitRequest.lint to the response of a transaction. It runs outside the
// pipeline, so it delays no other writer, and on this server's state, which may not have the transaction.
func (s *Service) withOverlaps(req *musterv1.CommitRequest, resp *musterv1.CommitResponse) *musterv1.CommitResponse {
	g, found := s.cfg.Store.State().Group(req.GetGroup())
	if !req.GetLint() || resp == nil || !found {
		return resp
	}
	warnings := overlapWarnings(g.View(), req.GetChanges(), resp.GetChanges())
	if len(warnings) == 0 {
		return resp
	}
	resp = proto.CloneOf(resp) // the store may share it
	resp.Warnings = append(resp.Warnings, warnings[:min(len(warnings), maxViolations)]...)
	return resp
}

func overlapWarnings(view state.View, changes []*musterv1.Change, results []*musterv1.ResourceChange) (warnings []*musterv1.Warning) {
	put, deleted := map[resource.Key]int{}, map[resource.Key]bool{}
	var written []*musterv1.Route
	for i, c := range changes {
		if c.GetPut() != nil {
			put[resource.KeyOf(c.GetPut())] = i
		}
	}
	for _, c := range results {
		deleted[resource.KeyFromProto(c.GetKey())] = c.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_DELETED
	}
	stays := func(e *state.Entry) bool { _, replaced := put[e.Key]; return !replaced && !deleted[e.Key] }
	for _, c := range changes {
		if route := c.GetPut().GetRoute(); route != nil {
			written = append(written, route)
		} else if service := c.GetPut().GetService(); service != nil {
			for e := range view.RoutesOf(service.GetId()) {
				if stays(e) {
					written = append(written, e.Resource.GetRoute())
				}
			}
		}
	}
	service := func(id string) *musterv1.Service {
		key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}
		if i, ok := put[key]; ok {
			return changes[i].GetPut().GetService()
		}
		if e, ok := view.Get(key); ok {
			return e.Resource.GetService()
		}
		return nil
	}
	stored := func(yield func(*musterv1.Route) bool) {
		for e := range view.All(musterv1.Kind_KIND_ROUTE) {
			if stays(e) && !yield(e.Resource.GetRoute()) {
				return
			}
		}
	}
	for _, pair := range overlap.FindNear(written, stored, service) {
		// The warning goes to a route that is put, or else to a service.
		sides := []overlap.Route{pair.Second, pair.First}
		keys := []resource.Key{pair.Second.Key, pair.First.Key, pair.Second.Service, pair.First.Service}
		n := slices.IndexFunc(keys, func(key resource.Key) bool { _, ok := put[key]; return ok })
		if n < 0 {
			continue
		}
		this, other, field := sides[n%2], sides[1-n%2], putPath(put[keys[n]], keys[n])
		if keys[n] == this.Key {
			field += fmt.Sprintf(".uris[%d]", this.URI)
		}
		warnings = append(warnings, &musterv1.Warning{
			Field: field, Message: fmt.Sprintf(overlap.Message, this.Key, other.Key), Hint: overlap.Hint,
		})
	}
	return warnings
}
