package audit

import (
	"net/netip"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

const (
	// sumInterval is how long equal calls are summed up.
	sumInterval = 10 * time.Minute
	// maxKinds is how many kinds of calls are counted in that time, for each author and for each group.
	// Strangers are one author. All others are one kind.
	maxKinds = 100
)

// repeats sums up calls that did not succeed, and routine changes.
type repeats struct {
	since              time.Time
	strangers, callers map[kind]*musterv1.AuditRecord // the last call of the kind, with how many followed the first
	ofAuthor, ofOwner  map[string]int                 // how many kinds each has
}

// kind is what equal calls have in common.
type kind struct{ author, address, action, group, result string }

func newRepeats(now time.Time) repeats {
	return repeats{
		since: now, strangers: map[kind]*musterv1.AuditRecord{}, callers: map[kind]*musterv1.AuditRecord{},
		ofAuthor: map[string]int{}, ofOwner: map[string]int{},
	}
}

// first returns the record if it is the first of its kind, else nil.
func (s *repeats) first(r *musterv1.AuditRecord) *musterv1.AuditRecord {
	seen, k := s.callers, kind{r.GetAuthor(), r.GetAddress(), r.GetAction(), r.GetGroup(), r.GetResult()}
	if r.GetAuthor() == "" {
		seen, k.address = s.strangers, network(r.GetAddress())
	}
	switch owner := state.AuditOwner(r); {
	case seen[k] != nil:
	case s.ofAuthor[k.author] < maxKinds && s.ofOwner[owner] < maxKinds:
		s.ofAuthor[k.author]++
		s.ofOwner[owner]++
	default:
		k = kind{}
		r = &musterv1.AuditRecord{At: r.GetAt(), Action: auth.ActionOther, Result: r.GetResult(), Detail: "too many distinct calls to list; see the server's log for each", Server: r.GetServer()}
	}
	last, known := seen[k]
	if !known {
		seen[k] = &musterv1.AuditRecord{}
		return r
	}
	r.Times = last.GetTimes() + 1
	seen[k] = r
	return nil
}

// sums returns a record for each kind of call that was repeated, once in sumInterval or at the end.
func (s *repeats) sums(now time.Time, end bool) (all []*musterv1.AuditRecord) {
	if now.Sub(s.since) < sumInterval && !end {
		return nil
	}
	for _, seen := range []map[kind]*musterv1.AuditRecord{s.strangers, s.callers} {
		for _, r := range seen {
			if r.GetTimes() > 0 {
				all = append(all, r)
			}
		}
	}
	*s = newRepeats(now)
	return all
}

// network returns the network of an IPv6 address: one host may use all of its addresses.
func network(address string) string {
	a, err := netip.ParseAddr(address)
	if err != nil || !a.Is6() {
		return address
	}
	n, _ := a.WithZone("").Prefix(64)
	return n.String()
}
