package state

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The audit records that are kept. The limits are part of the state machine: they must be the same on
// every server.
const (
	MaxAuditAge   = 90 * 24 * time.Hour
	MaxAuditBytes = 16 << 20
)

const (
	// batchOverhead is about what a batch takes beside its records, in bytes.
	batchOverhead = 256
	// auditRetries is among how many of the newest batches a repeated one is recognised.
	auditRetries = 100
)

// auditLog holds the audit records in batches, by position.
type auditLog struct {
	batches *radix.Tree[*musterv1.AuditBatch]
	shares  *radix.Tree[auditShare] // by AuditOwner
	bytes   int
}

func newAuditLog() auditLog {
	return auditLog{batches: radix.New[*musterv1.AuditBatch](), shares: radix.New[auditShare]()}
}

// Audit yields the batches of audit records, the newest first. They are shared; do not modify them.
func (s *State) Audit() iter.Seq[*musterv1.AuditBatch] {
	return func(yield func(*musterv1.AuditBatch) bool) {
		s.audit.batches.Root().WalkBackwards(func(_ []byte, b *musterv1.AuditBatch) bool { return !yield(b) })
	}
}

// WithAuditOf returns the backup s with the audit records of the current state beside its own, within the usual limits: a
// restore undoes no record.
func (s *State) WithAuditOf(current *State) *State {
	batches, known := current.audit.all(), map[string]bool{}
	for _, b := range batches {
		known[string(b.GetId())] = true
	}
	for b := range s.Audit() {
		if !known[string(b.GetId())] {
			batches = append(batches, b)
		}
	}
	slices.SortStableFunc(batches, func(a, b *musterv1.AuditBatch) int { return cmp.Compare(a.GetPosition(), b.GetPosition()) })
	next := *s
	next.audit = newAuditLog()
	var last uint64
	for _, b := range batches {
		if b.GetPosition() <= last { // two clusters can have used one position
			b = &musterv1.AuditBatch{Id: b.GetId(), Records: b.GetRecords(), Position: last + 1}
		}
		next.audit, last = next.audit.with(b, true), b.GetPosition()
	}
	return &next
}

func (s *State) addAudit(b *musterv1.AuditBatch, at time.Time) *State {
	b.Position = uint64(max(at.UnixNano(), 1))
	recent := 0
	for old := range s.Audit() {
		if bytes.Equal(old.GetId(), b.GetId()) {
			return s
		}
		if recent == 0 {
			b.Position = max(b.GetPosition(), old.GetPosition()+1)
		}
		if recent++; recent == auditRetries {
			break
		}
	}
	next := *s
	next.audit = s.audit.with(b, s.limitsPerGroup())
	return &next
}

// with adds a batch and drops records beyond the limits: the oldest, or for lack of space with
// perOwner the oldest of the owner that has the most.
func (l auditLog) with(b *musterv1.AuditBatch, perOwner bool) auditLog {
	t := &auditTxn{l.batches.Txn(), l.shares.Txn(), l.bytes}
	t.insert(b)
	for {
		_, oldest, found := t.batches.Root().Minimum()
		expired := oldest.GetPosition()+uint64(MaxAuditAge) < b.GetPosition()
		excess := t.bytes - MaxAuditBytes
		if !expired && excess > 0 && perOwner && t.dropOfLargest(excess) {
			continue
		}
		if !found || oldest == b || excess <= 0 && !expired {
			return auditLog{t.batches.Commit(), t.shares.Commit(), t.bytes}
		}
		t.delete(oldest)
	}
}

func sizeOfBatch(b *musterv1.AuditBatch) int { return batchOverhead + len(b.GetRecords()) }

// all returns the batches, the oldest first.
func (l auditLog) all() []*musterv1.AuditBatch {
	all := slices.Collect((&State{audit: l}).Audit())
	slices.Reverse(all)
	return all
}
