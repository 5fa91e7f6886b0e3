package promote

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// This file has the rules for what a promotion reads.

// OfOwner returns the part of a group that a promotion sees: the objects of one owner, or with "" those without one.
// others are the owners of the promotable objects that it leaves out, in order.
func OfOwner(all []*musterv1.Resource, name string) (_ Objects, others []string) {
	objects, owners := Objects{}, map[string]bool{}
	for _, r := range all {
		if key, has := resource.KeyOf(r), owner.Of(r); has == name {
			objects[key] = r
		} else if Promotes(key.Kind) {
			owners[has] = true
		}
	}
	return objects, slices.Sorted(maps.Keys(owners))
}

// CheckSource refuses a revision of a group that its newest rollout, which may be nil, can still revert. One that has
// ended since the revision may have been reverted.
func CheckSource(group string, revision uint64, newest *musterv1.Rollout) error {
	if newest != nil && (newest.GetEndedRevision() == 0 || newest.GetEndedRevision() > revision) {
		return fmt.Errorf("group %s is in rollout %d, which may still be reverted", group, newest.GetId())
	}
	return nil
}

// Give sets Given to copies of some objects. It fails with the index of the first that the promotion cannot use.
func (r *Request) Give(objects []*musterv1.Resource) (refused int, ok bool) {
	r.Given = Objects{}
	for i, object := range objects {
		object = proto.CloneOf(object)
		resource.Normalize(object)
		key := resource.KeyOf(object)
		known := r.Source[key] != nil || r.Target[key] != nil // a dump of the target is a valid file
		if key.Kind != musterv1.Kind_KIND_UPSTREAM && (!known || !Promotes(key.Kind)) {
			return i, false
		}
		r.Given[key] = object
	}
	return 0, true
}
