package state

import (
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// setQuota only stores a quota. The leader checks transactions against it before it proposes them.
func (s *State) setQuota(c *musterv1.SetQuotaCommand) (*State, Result) {
	g, found := s.groups.Get([]byte(c.GetGroup()))
	if !found {
		return s, Result{Err: &NotFoundError{Group: c.GetGroup()}}
	}
	changed := *g
	changed.meta = proto.CloneOf(g.meta)
	proto.Merge(changed.meta, &musterv1.Group{Quota: c.GetQuota()})
	allowsRaw := c.GetAllowsXdsResources() || (AllowsXDSResources(g.meta.GetQuota()) && AllowsXDSResources(changed.meta.GetQuota()))
	if q := changed.meta.GetQuota(); !allowsRaw && q.GetObjects() == 0 && q.GetBytes() == 0 && q.GetChangesPerMinute() == 0 && q.GetCompiledBytes() == 0 && !q.GetDenyXdsResources() && !q.GetDenyCode() {
		changed.meta.Quota = nil
	} else { // absent, as the releases before these fields stored them
		if q.GetCompiledBytes() == 0 {
			q.CompiledBytes = nil
		}
		if !q.GetDenyXdsResources() && !allowsRaw {
			q.DenyXdsResources = nil
		}
		if !q.GetDenyCode() {
			q.DenyCode = nil
		}
	}
	changed.bytes = changed.bytesAfter(nil)
	return s.withGroup(&changed), Result{Group: changed.meta}
}

// AllowsXDSResources reports whether a quota, which may be nil, says that xds_resources are not denied.
func AllowsXDSResources(q *musterv1.Quota) bool {
	return q != nil && q.DenyXdsResources != nil && !q.GetDenyXdsResources()
}

// Bytes returns the size of the group's encoded resources. It costs O(resources) unless the group
// has a quota of bytes.
func (g *Group) Bytes() uint64 {
	size := g.bytes
	if size == 0 {
		for e := range g.view.Entries() {
			size += e.size()
		}
	}
	return size
}

// bytesAfter returns the field bytes of the group after some changes.
func (g *Group) bytesAfter(changes []Change) uint64 {
	if g.meta.GetQuota().GetBytes() == 0 {
		return 0
	}
	size := g.Bytes()
	for _, c := range changes {
		size = size + c.After.size() - c.Before.size()
	}
	return size
}

func (e *Entry) size() uint64 {
	if e == nil {
		return 0
	}
	return uint64(proto.Size(e.Resource))
}

// limitsPerGroup reports whether audit records and join tokens are limited for each group, and not
// only for the cluster.
func (s *State) limitsPerGroup() bool { return s.anyGroup(level.limitsPerGroup) }
