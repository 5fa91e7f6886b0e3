package state

import (
	"iter"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// AuditOwner names whose space an audit record takes: its group's, or its author's if it is about the
// cluster or about a group that the author may not see.
func AuditOwner(r *musterv1.AuditRecord) string {
	if r.GetGroup() != "" && !r.GetOutsider() {
		return "group " + r.GetGroup()
	}
	return "author " + r.GetAuthor()
}

// auditShare is what an owner has in the audit log.
type auditShare struct {
	bytes int
	// from is not after the position of the owner's oldest batch. It only saves searching.
	from uint64
}

// Field numbers of AuditRecord.
const (
	auditAuthorField   protowire.Number = 2
	auditGroupField    protowire.Number = 5
	auditOutsiderField protowire.Number = 11
)

// fieldsOf yields the fields of an encoded message with their tags. What cannot be parsed is one
// field with the number 0.
func fieldsOf(message []byte) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for rest := message; len(rest) > 0; {
			number, _, n := protowire.ConsumeField(rest)
			if n < 0 {
				number, n = 0, len(rest)
			}
			if !yield(number, rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

// fieldValue returns the content of a field with a length, or the encoded value of another.
func fieldValue(field []byte) []byte {
	_, kind, n := protowire.ConsumeTag(field)
	if n < 0 {
		return nil
	}
	if kind != protowire.BytesType {
		return field[n:]
	}
	content, _ := protowire.ConsumeBytes(field[n:])
	return content
}

// recordsOf yields the encoded records of a batch with their owners. It decodes no more than it
// needs, so that the records keep their bytes whichever version wrote them.
func recordsOf(b *musterv1.AuditBatch) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		r := &musterv1.AuditRecord{}
		for _, record := range fieldsOf(b.GetRecords()) {
			r.Author, r.Group, r.Outsider = "", "", false
			for number, field := range fieldsOf(fieldValue(record)) {
				switch number {
				case auditAuthorField:
					r.Author = string(fieldValue(field))
				case auditGroupField:
					r.Group = string(fieldValue(field))
				case auditOutsiderField:
					r.Outsider = true // false is not encoded
				}
			}
			if !yield(AuditOwner(r), record) {
				return
			}
		}
	}
}

// auditTxn edits an auditLog.
type auditTxn struct {
	batches *radix.Txn[*musterv1.AuditBatch]
	shares  *radix.Txn[auditShare]
	bytes   int
}

func (t *auditTxn) insert(b *musterv1.AuditBatch) {
	t.batches.Insert(sequenceKey(b.GetPosition()), b)
	t.count(b, 1)
}

func (t *auditTxn) delete(b *musterv1.AuditBatch) {
	t.batches.Delete(sequenceKey(b.GetPosition()))
	t.count(b, -1)
}

// count adds a batch to the sizes, or with sign -1 subtracts it. Each of its owners bears its overhead.
func (t *auditTxn) count(b *musterv1.AuditBatch, sign int) {
	t.bytes += sign * sizeOfBatch(b)
	sizes := map[string]int{}
	for owner, record := range recordsOf(b) {
		sizes[owner] += len(record)
	}
	for owner, size := range sizes {
		share, found := t.shares.Get([]byte(owner))
		if !found || b.GetPosition() < share.from {
			share.from = b.GetPosition()
		}
		if share.bytes += sign * (batchOverhead + size); share.bytes == 0 {
			t.shares.Delete([]byte(owner))
		} else {
			t.shares.Insert([]byte(owner), share)
		}
	}
}

// dropOfLargest drops some of the oldest records of the owner that has the most, at most as many as
// make up the excess. It returns false if there are no records.
func (t *auditTxn) dropOfLargest(excess int) bool {
	var owner string
	var share auditShare
	t.shares.Root().Walk(func(name []byte, s auditShare) bool {
		if s.bytes > share.bytes {
			owner, share = string(name), s
		}
		return false
	})
	it := t.batches.Root().Iterator()
	it.SeekLowerBound(sequenceKey(share.from))
	for _, b, ok := it.Next(); ok; _, b, ok = it.Next() {
		var kept []byte
		dropped := 0
		for of, record := range recordsOf(b) {
			if of == owner && dropped < excess {
				dropped += len(record)
			} else {
				kept = append(kept, record...)
			}
		}
		if dropped == 0 {
			continue
		}
		share.from = b.GetPosition()
		t.shares.Insert([]byte(owner), share)
		t.delete(b)
		if len(kept) > 0 {
			t.insert(&musterv1.AuditBatch{Id: b.GetId(), Records: kept, Position: b.GetPosition()})
		}
		return true
	}
	return false
}
