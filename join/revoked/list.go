package revoked

import (
	"cmp"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// List is an immutable list of revocations. A nil List is empty.
type List struct{ sorted []*musterv1.Revocation }

// All returns the revocations by group, role and id. They are shared; do not modify them.
func (l *List) All() []*musterv1.Revocation {
	if l == nil {
		return nil
	}
	return l.sorted
}

func byHolder(a, b *musterv1.Revocation) int {
	return cmp.Or(cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(a.GetRole(), b.GetRole()), cmp.Compare(a.GetId(), b.GetId()))
}

// With returns the list with more revocations; l itself if they add nothing. No order of calls takes a
// revocation back, so a relay can merge the lists of servers that lag.
func (l *List) With(more ...*musterv1.Revocation) *List {
	if len(more) == 0 {
		return l
	}
	all := slices.Concat(l.All(), more)
	slices.SortStableFunc(all, func(a, b *musterv1.Revocation) int {
		return cmp.Or(byHolder(a, b), b.GetAt().AsTime().Compare(a.GetAt().AsTime()), a.GetSince().AsTime().Compare(b.GetSince().AsTime()))
	})
	next := &List{}
	for _, r := range all { // those that cover others come first
		if next.covering(r.GetRole(), r.GetGroup(), r.GetId(), r.GetSince().AsTime(), r.GetAt().AsTime()) == nil {
			next.sorted = append(next.sorted, r)
		}
	}
	if slices.Equal(next.sorted, l.All()) {
		return l
	}
	return next
}

// maxOfDeleted bounds the revocations of deleted groups. It is part of the servers' state machine.
const maxOfDeleted = 10_000

// Trimmed returns the list without the oldest revocations of groups that do not exist, above 10,000; l itself if
// there are fewer. The others stay, because a restore may bring their group back.
func (l *List) Trimmed(exists func(group string) bool) *List {
	if len(l.All()) <= maxOfDeleted {
		return l
	}
	orphans := slices.DeleteFunc(slices.Clone(l.sorted), func(r *musterv1.Revocation) bool { return r.GetGroup() == "" || exists(r.GetGroup()) })
	if len(orphans) <= maxOfDeleted {
		return l
	}
	slices.SortStableFunc(orphans, func(a, b *musterv1.Revocation) int { return a.GetAt().AsTime().Compare(b.GetAt().AsTime()) })
	dropped := map[*musterv1.Revocation]bool{}
	for _, r := range orphans[:len(orphans)-maxOfDeleted] {
		dropped[r] = true
	}
	return &List{slices.DeleteFunc(slices.Clone(l.sorted), func(r *musterv1.Revocation) bool { return dropped[r] })}
}

// Covering returns the revocation of a holder who was admitted at a time; nil if there is none.
func (l *List) Covering(role musterv1.JoinRole, group, id string, admitted time.Time) *musterv1.Revocation {
	return l.covering(role, group, id, admitted, admitted)
}

// covering returns a revocation that covers every admission of a holder in a period.
func (l *List) covering(role musterv1.JoinRole, group, id string, from, to time.Time) *musterv1.Revocation {
	if l == nil {
		return nil
	}
	for _, key := range []*musterv1.Revocation{{Group: group, Role: role, Id: id}, {Group: group}, {Role: role, Id: id}} {
		i, _ := slices.BinarySearchFunc(l.sorted, key, byHolder)
		for ; i < len(l.sorted) && byHolder(l.sorted[i], key) == 0; i++ {
			if r := l.sorted[i]; !to.After(r.GetAt().AsTime()) && (r.Since == nil || !from.Before(r.GetSince().AsTime())) {
				return r
			}
		}
	}
	return nil
}
