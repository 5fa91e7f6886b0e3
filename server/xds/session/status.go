package session

import (
	"iter"
	"time"

	"github.com/musterhq/muster/server/snapshot"
)

// ResourceStatus is the state of a resource that the client subscribes to.
type ResourceStatus struct {
	TypeURL, Name string
	Newest        *snapshot.Resource // the group's; nil for none
	Serving       *snapshot.Resource // the client's; nil for none, or when unknown
	Refused       *snapshot.Resource // what the client refused; nil for nothing
	RefusedAt     time.Time
	Detail        string // the client's reason
}

// Status yields each resource that the client subscribes to.
func (s *Session) Status() iter.Seq[ResourceStatus] {
	return func(yield func(ResourceStatus) bool) {
		for _, t := range s.types {
			set := s.published.Set(t.typeURL, s.client.View)
			if !t.sub.byName() {
				for r := range set.All() {
					if t.sub.has(r.Name) && !yield(t.status(r.Name, r)) {
						return
					}
				}
			}
			for name := range t.sub.names.all() {
				r, ok := set.Get(name)
				if ok && !t.sub.byName() {
					continue // yielded above
				}
				if !yield(t.status(name, r)) {
					return
				}
			}
		}
	}
}

func (t *typeState) status(name string, newest *snapshot.Resource) ResourceStatus {
	out := ResourceStatus{TypeURL: t.typeURL, Name: name, Newest: newest}
	if t.acked.set != nil {
		out.Serving, _ = t.acked.set.Get(name)
	}
	if stale, ok := t.acked.stale[name]; ok {
		out.Serving = stale.resource
	}
	if f := t.quarantine[name]; f != nil {
		out.Serving, out.Refused, out.RefusedAt, out.Detail = f.lastGood.resource, f.resource, f.at, f.detail
	}
	return out
}
