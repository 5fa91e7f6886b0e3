package groupfile

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Difference leads from a stored group to an entry. The fields that the entry leaves out keep their values.
type Difference struct {
	// Fields is the mask of an update. The quota needs a request of its own.
	Fields []string
	// Quota has the limits that change; nil if none does.
	Quota *musterv1.Quota
	// RemovedLabels is as from [RemovedLabels].
	RemovedLabels []string
}

// Diff compares the entry with a stored group. The problems are differences in fields that cannot change.
func (e Entry) Diff(stored *musterv1.Group) (d Difference, problems resource.Problems) {
	wanted := proto.CloneOf(e.Group)
	state.NormalizeGroup(wanted)
	for _, name := range slices.Concat(fixedFields, mutableFields) {
		if _, given := e.given[name]; !given || sameField(name, wanted, stored) {
			continue
		}
		if slices.Contains(fixedFields, name) {
			has := stored.ProtoReflect().Get(fieldOf(stored.ProtoReflect(), name))
			problems = append(problems, e.Problem(name, fmt.Sprintf("is %q in group %s, and cannot be changed after creation", has, stored.GetId())))
		} else {
			d.Fields = append(d.Fields, name)
		}
	}
	if slices.Contains(d.Fields, "labels") {
		d.RemovedLabels = RemovedLabels(stored.GetLabels(), wanted.GetLabels())
	}
	if quota := wanted.GetQuota(); quota != nil {
		for _, name := range quotaFields {
			// An absent deny_xds_resources does not mean false.
			allowsRaw := name == "deny_xds_resources" && state.AllowsXDSResources(quota) && !state.AllowsXDSResources(stored.GetQuota())
			if sameField(name, quota, stored.GetQuota()) && !allowsRaw {
				quota.ProtoReflect().Clear(fieldOf(quota.ProtoReflect(), name))
			}
		}
		if proto.Size(quota) > 0 {
			d.Quota = quota
		}
	}
	return d, problems
}

func sameField(name string, a, b proto.Message) bool {
	field := fieldOf(a.ProtoReflect(), name)
	return a.ProtoReflect().Get(field).Equal(b.ProtoReflect().Get(field))
}

// RemovedLabels returns the labels that a group loses, as sorted pairs `key=value`. One that gets another value is among them, because
// selectors stop matching it too.
func RemovedLabels(before, after map[string]string) (pairs []string) {
	for _, key := range slices.Sorted(maps.Keys(before)) {
		if value, stays := after[key]; !stays || value != before[key] {
			pairs = append(pairs, key+"="+before[key])
		}
	}
	return pairs
}
