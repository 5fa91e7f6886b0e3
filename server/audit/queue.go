package audit

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// reserved is how many records each owner can queue even when others have filled the queue.
const reserved = 100

// queue holds records that wait. The zero value is empty.
type queue struct {
	records []*musterv1.AuditRecord
	owners  map[string]int // how many each has, by state.AuditOwner
}

// add queues a record, and reports whether there was room for it.
func (q *queue) add(r *musterv1.AuditRecord) bool {
	owner := state.AuditOwner(r)
	if n := len(q.records); n >= 2*maxWaiting || (n >= maxWaiting && q.owners[owner] >= reserved) {
		return false
	}
	if q.owners == nil {
		q.owners = map[string]int{}
	}
	q.owners[owner]++
	q.records = append(q.records, r)
	return true
}

// take empties the queue.
func (q *queue) take() []*musterv1.AuditRecord {
	records := q.records
	*q = queue{}
	return records
}
